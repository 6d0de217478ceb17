/**
 * Replicated settings: what `apply` reads in addition to the keys. They are facts in the log, changed by a command,
 * so a limit is the same on every node at the same index, whatever the node's own config says.
 *
 * Only differences from the defaults are stored. The defaults are therefore part of the format: to change one, raise
 * `APPLY_VERSION` and make the new default depend on `applyVersion`.
 */
import type { Stored } from '../codec/index.ts'
import { UnsupportedByThisNode } from './unsupported.ts'

/** The first apply version in which a `Buffer` keeps its type, instead of becoming a `Uint8Array`. */
export const BUFFER_VERSION = 4

/** The first apply version in which a command may have a guard. */
export const GUARD_VERSION = 6

/** The first apply version in which the keys of a slice may have a TTL. */
export const SLICE_TTL_VERSION = 6

/** The first apply version in which a command may have several guards. */
export const SEVERAL_GUARDS_VERSION = 7

/**
 * The newest rules of `apply` that this build supports. Version 2 adds restores, version 3 restores that continue the
 * revisions of another cluster, version 4 Buffers, version 5 restores of the keys of slices that observe changes,
 * version 6 guards, and TTLs in slices, version 7 several guards in one command.
 */
export const APPLY_VERSION = 7

export interface Settings {
  /** The version of the rules that `apply` follows; raised when every member supports the new one. */
  readonly applyVersion: number
  /** Maximum size of one encoded value, in bytes. */
  readonly valueBytes: number
  /** Maximum number of operations in one command. */
  readonly batch: number
  /** How long a request id is kept, in ms of clusterTime. */
  readonly 'requests.keepMs': number
  /** Maximum number of request ids that are kept; above it new ones are refused. */
  readonly 'requests.max': number
}

export const DEFAULT_SETTINGS: Settings = {
  applyVersion: 1,
  valueBytes: 1024 * 1024,
  batch: 500,
  'requests.keepMs': 600_000,
  'requests.max': 100_000,
}

export type SettingBounds = Readonly<Record<string, readonly [least: number, most: number]>>

/** What this build supports. The config's schema allows no more, which a test checks. */
export const SETTING_BOUNDS: Readonly<Record<keyof Settings, readonly [least: number, most: number]>> = {
  applyVersion: [1, APPLY_VERSION],
  valueBytes: [1024, 16 * 1024 * 1024],
  batch: [1, 10_000],
  'requests.keepMs': [1000, 24 * 3_600_000],
  'requests.max': [1, 1_000_000],
}

/**
 * The first of `values` that this node does not support, to be checked before they are proposed; undefined when it
 * supports all. Once they are in the log, a node that does not support them stops.
 */
export function checkSettings(
  values: Readonly<Record<string, Stored>>,
  bounds: SettingBounds = SETTING_BOUNDS,
): UnsupportedByThisNode | undefined {
  for (const [name, value] of Object.entries(values)) {
    const found = typeof value === 'object' ? 'an object' : String(value)
    if (!Object.hasOwn(bounds, name)) {
      return new UnsupportedByThisNode({ kind: 'setting', name, found, supported: 'no such setting' })
    }
    const [least, most] = bounds[name]!
    if (typeof value === 'number' && Number.isInteger(value) && value >= least && value <= most) continue
    return new UnsupportedByThisNode({ kind: 'setting', name, found, supported: `${least} to ${most}` })
  }
  return undefined
}

/**
 * The settings with some of them changed. `applyVersion` is never lowered: two nodes may raise it at the same time, to
 * different versions. Throws `UnsupportedByThisNode`.
 */
export function changeSettings(settings: Settings, values: Readonly<Record<string, Stored>>): Settings {
  const lack = checkSettings(values)
  if (lack !== undefined) throw lack
  const changed: Settings = { ...settings, ...values }
  return { ...changed, applyVersion: Math.max(settings.applyVersion, changed.applyVersion) }
}
