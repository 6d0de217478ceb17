/** Bugs in guards, locks, limits and mirrors. */
import type { Mutant } from './mutant.ts'

const mutant = (
  id: string,
  name: string,
  [file, find, put]: readonly [string, string, string],
  directed: Mutant['directed'] = 'coordination',
): Mutant => ({ id, name, needs: 'node', directed, edits: [{ file, find, put }] })

const LOCKS = 'plugins/coordination/locks'

export const coordinationMutants: readonly Mutant[] = [
  mutant('L01', 'ignores guards', [
    'core/machine/apply.ts',
    'if (!holds) return refusal(',
    'if (!holds && slot >= 0) return refusal(',
  ]),
  mutant('L02', 'accepts the guard of a key that is due', [
    'core/machine/apply.ts',
    '      !dueAt(users, slot, clusterTime) &&\n',
    '',
  ]),
  mutant('L03', 'grants a lock to one caller too many', [
    `${LOCKS}/queue.ts`,
    "this.placeOf(ticket) < this.holding ? 'held'",
    "this.placeOf(ticket) <= this.holding ? 'held'",
  ]),
  mutant(
    'L04',
    'does not wake the next waiter',
    [`${LOCKS}/table.ts`, 'at < holding; at++', 'at < holding - 1; at++'],
    'lock-failover',
  ),
  mutant(
    'L05',
    "aborts a holder's signal after the TTL",
    ['plugins/coordination/renewal.ts', 'const GIVE_UP_AT = 0.9', 'const GIVE_UP_AT = 3'],
    'lock-failover',
  ),
  mutant(
    'L06',
    'gives up a lock at the first failed renewal',
    ['plugins/coordination/renewal.ts', 'if (!isRepeatable(error)) return this.#lose(', 'return this.#lose('],
    'lock-failover',
  ),
  mutant('L07', 'forgets a counter of a limit in half its time', [
    'plugins/coordination/limits/slice.ts',
    'ttlMs: keepMs - fractionMs',
    'ttlMs: keepMs / 2',
  ]),
  mutant('L08', 'keeps deleted keys in a mirror', [
    'plugins/event-stream/mirror/content.ts',
    '      update.slots.set(key, slot)',
    '      if (slot !== undefined) update.slots.set(key, slot)',
  ]),
  mutant('L09', 'admits a caller beside a holder with one permit', [
    `${LOCKS}/queue.ts`,
    'return this.#tickets[0]?.permits === 1 ? 1 : permits',
    'return permits',
  ]),
  mutant('L10', 'admits a caller by the permits of the first holder', [
    `${LOCKS}/queue.ts`,
    'this.#limitFor(this.#tickets[count]!.permits)',
    'this.#limitFor(this.#tickets[0]!.permits)',
  ]),
]
