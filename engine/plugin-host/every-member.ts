/**
 * Plugins that every member must run. Such a plugin has a slice with settings, which may be empty. The slice is activated when all
 * members have confirmed it (engine/node/member-checks/slice-agreement.ts), and from then on no node starts without the plugin.
 *
 * Until then, a write that its `write` taps change is refused. A member without the plugin would serve the changed value as it
 * is, and the unchanged value may be a secret. Only a retired plugin lets such a write pass unchanged, so that its values can
 * be stored in plain form before it is turned off.
 */
import type { Write, WriteRequest } from '../../core/api/hook-events.ts'
import { deepEqualValues } from '../../core/codec/index.ts'
import type { HookHandle, PluginHooks, PluginTaps, Rewritten, WriteTap } from '../../core/hooks/hooks.ts'
import { copyWrites } from '../calls/write/copied-values.ts'
import type { HostPorts } from './context.ts'
import type { Slice } from './state/slice.ts'

type Ports = Pick<HostPorts, 'sliceSettings' | 'confirmEveryMember'>

/** For a plugin that has no slice of its own. */
export const EMPTY_SLICE: Slice<unknown, unknown> = { version: 1, apply: () => undefined }

/** The same access to the hooks, except that a change by a `write` tap needs the plugin to be active. */
export function gatedTaps(plugin: string, taps: PluginTaps, ports: Ports): PluginTaps {
  const gated =
    (tap: WriteTap): WriteTap =>
    (request) =>
      ports.sliceSettings(plugin) === undefined ? tapWhileInactive(plugin, tap, request, ports) : tap(request)
  const write: HookHandle<WriteTap> = {
    tap: (tap, options) => taps.hooks.write.tap(typeof tap === 'function' ? gated(tap) : tap, options),
  }
  const get = (_: object, hook: string | symbol): unknown =>
    hook === 'write' ? write : Reflect.get(taps.hooks, hook)
  return { ...taps, hooks: new Proxy<PluginHooks>({ ...taps.hooks }, { get }) }
}

/** The tap gets copies, which it may change in place. Only a write that it changes depends on the other members. */
async function tapWhileInactive(
  plugin: string,
  tap: WriteTap,
  request: WriteRequest,
  ports: Ports,
): Promise<Rewritten | undefined> {
  const copy = { ...request, writes: copyWrites(request.writes).own }
  const returned = await tap(copy)
  const rewritten = returned === undefined ? copy : returned
  // The hook refuses a result of another shape.
  if (!Array.isArray(rewritten?.writes)) return rewritten
  const isSame = (write: Write, at: number): boolean => deepEqualValues(write, rewritten.writes[at])
  if (request.writes.every(isSame)) return undefined
  return (await ports.confirmEveryMember(plugin, request.options)) ? rewritten : undefined
}
