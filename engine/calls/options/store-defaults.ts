/**
 * Computes the default options of the store that `store.with(...)` returns. Every kind of store uses this file, in the
 * node's process and in a client.
 *
 * Plugins hold a store only by its public interface, and the store may be wrapped. So two internal requests also travel
 * as the argument of `with`, which every store passes on to here:
 *
 *   argument                       sent by         result
 *   { [REPORT_LIMITS]: callback }  `limitsOf`      the same defaults; the callback gets the timeout and the signal
 *   { guard: NO_GUARD }            options/guard.ts  the defaults without their guards
 *   anything else                  the user        the argument, checked and merged over the defaults
 */
import type { StoreDefaults } from '../../api/store.ts'
import { type LimitsRequest, REPORT_LIMITS } from '../../private-interfaces/call-limits.ts'
import { TOKEN_HOLDER } from '../../private-interfaces/token-holder.ts'
import { type CallRules, NO_DEFAULTS, OPTIONS, checkCall, mergeOptions } from './call-options.ts'
import { NO_GUARD } from './guard.ts'

/** Returns the defaults for `store.with(argument)`, where `current` are the defaults of `store`. */
export function checkDefaults(
  rules: CallRules,
  current: StoreDefaults,
  argument: (StoreDefaults & LimitsRequest) | undefined,
): StoreDefaults {
  const reportLimits = argument?.[REPORT_LIMITS]
  if (reportLimits !== undefined) {
    reportLimits({ timeoutMs: current.timeoutMs ?? rules.timeoutMs, signal: current.signal })
    return current
  }
  const guard: unknown = argument?.guard
  if (guard === NO_GUARD) return removeGuards(current)
  return addDefaults(rules, current, argument)
}

function removeGuards(defaults: StoreDefaults): StoreDefaults {
  const { guard, ...unguarded } = defaults
  return guard === undefined ? defaults : unguarded
}

/** Copies and checks the new defaults once, so that the calls of the store need not. */
function addDefaults(
  rules: CallRules,
  current: StoreDefaults,
  added: StoreDefaults | undefined,
): StoreDefaults {
  // A new guard does not replace the current ones. `checkCall` combines them.
  const { guard } = current
  const currentGuards = added?.guard === undefined || guard === undefined ? NO_DEFAULTS : { guard }
  const { options } = checkCall(rules, currentGuards, added, OPTIONS.with)
  const canUseCopy = current === NO_DEFAULTS && added !== undefined
  const merged = canUseCopy ? options : mergeOptions(current, options)
  // The plugin `auth` caches the lookup of a token under its holder. A store that is made from the options of a call
  // keeps the holder of that call.
  const needsHolder = 'token' in options && !(TOKEN_HOLDER in options)
  if (needsHolder) Object.assign(merged, { [TOKEN_HOLDER]: {} })
  return merged
}
