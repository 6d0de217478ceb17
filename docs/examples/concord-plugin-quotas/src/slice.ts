/**
 * Keeps each tenant within its quota. A hook could not do that exactly, because two nodes could each admit the last key
 * that fits. This slice sees all writes in the order of the log, and stores one record for each tenant.
 *
 * A tenant may already have a million keys when it gets a quota, and counting them at once would block every node. So
 * each command counts some of them, and notes in `countedTo` how far it got.
 *
 * `change` keeps the usage up to date, and `check` enforces the limits. `check` runs after the whole write is counted, so
 * a transaction that adds one key and deletes another succeeds even at the limit.
 */
import { compareKeys, encodeBody, type Slice, type SliceSpace } from 'concord-kv/plugin'

export interface Limits {
  readonly maxKeys: number
  readonly maxBytes: number
}

/** What the slice stores under the name of a tenant. */
export interface Tenant {
  /** The limits that this tenant has instead of the defaults. */
  limits: Partial<Limits>
  keys: number
  bytes: number
  /** While its existing keys are being counted: the last one that `keys` and `bytes` include. */
  countedTo: string | null
}

export type Command =
  | { readonly kind: 'set'; readonly tenant: string; readonly limits: Partial<Limits> }
  | { readonly kind: 'count' | 'remove'; readonly tenant: string }

type Result = 'done' | 'counting' | 'absent' | 'invalid'

export const isTenant = (name: unknown) => typeof name === 'string' && /^[\w.-]{1,64}$/.test(name)

/** `acme` for `acme:users/1`; empty for a key without a colon. */
const tenantOf = (key: string) => key.slice(0, Math.max(0, key.indexOf(':')))

const sizeOf = (key: string, value: unknown) =>
  value === undefined ? 0 : Buffer.byteLength(key) + encodeBody(value).length

export const limitsOf = ({ limits }: Tenant, defaults: Limits): Limits => ({
  maxKeys: limits?.maxKeys ?? defaults.maxKeys,
  maxBytes: limits?.maxBytes ?? defaults.maxBytes,
})

/** Counts up to 1000 more keys, or about 1 MB: the node does nothing else meanwhile. */
function countMore(space: SliceSpace, name: string, tenant: Tenant): void {
  if (tenant.countedTo === null) return
  const { keys, bytes, countedTo: after } = tenant
  // `change` will get the expiry of overdue keys, so they are counted, too.
  for (const { key, value } of space.users.scan({ prefix: `${name}:`, after, overdue: true })) {
    tenant.keys += 1
    tenant.bytes += sizeOf(key, value)
    tenant.countedTo = key
    if (tenant.keys - keys >= 1000 || tenant.bytes - bytes >= 1_000_000) return
  }
  tenant.countedTo = null
}

export const slice: Slice<Command, Result, Limits> = {
  version: 1,
  storedValues: true,
  settings: ({ maxKeys, maxBytes }) => ({ maxKeys, maxBytes }),

  apply(space, command) {
    if (!isTenant(command?.tenant)) return 'invalid'
    const { kind, tenant: name } = command
    if (kind === 'remove') return space.delete(name) ? 'done' : 'absent'
    let tenant = space.get<Tenant>(name)
    if (kind === 'set') tenant = { keys: 0, bytes: 0, countedTo: '', ...tenant, limits: command.limits }
    else if (kind !== 'count') return 'invalid'
    if (tenant === undefined) return 'absent'
    countMore(space, name, tenant)
    space.put(name, tenant)
    return tenant.countedTo === null ? 'done' : 'counting'
  },

  change(space, change) {
    const name = tenantOf(change.key)
    const tenant = space.get<Tenant>(name)
    if (tenant === undefined || change.type === 'touch') return undefined
    // The count has yet to reach this key, and will find it as it is then.
    if (tenant.countedTo !== null && compareKeys(change.key, tenant.countedTo) > 0) return undefined
    const { key, previous, value } = change
    tenant.keys += Number(value !== undefined) - Number(previous !== undefined)
    tenant.bytes += sizeOf(key, value) - sizeOf(key, previous)
    space.put(name, tenant)
    return undefined
  },

  check(space, change, meta) {
    const { type, key } = change
    const tenant = space.get<Tenant>(tenantOf(key))
    if (tenant === undefined || type !== 'put') return undefined
    const { maxKeys, maxBytes } = limitsOf(tenant, meta.settings)
    // Only growth is refused, so that a tenant above a lowered limit can clean up.
    if (tenant.keys > maxKeys && change.previous === undefined) return `quota of ${maxKeys} keys exceeded`
    if (tenant.bytes > maxBytes && sizeOf(key, change.value) > sizeOf(key, change.previous))
      return `quota of ${maxBytes} bytes exceeded`
    return undefined
  },
}
