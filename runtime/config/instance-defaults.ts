/**
 * Defaults of a node whose members a plugin manages. All instances of an application then have the same config, so what
 * differs between them comes from the machine. The address for peers is found later: runtime/discovery/own-address.ts.
 */
import { readFile } from 'node:fs/promises'
import { hostname, networkInterfaces } from 'node:os'
import { join } from 'node:path'
import { parseAddress } from '../../engine/helpers/address.ts'
import type { Layer } from './load/layers.ts'
import { DEFAULT_LISTEN } from './peer-address.ts'
import type { CoreConfig } from './types.ts'

const EXPECT = 3
/** The shortest time that the schema allows: a container that restarts without its disk has the name of a dead member. */
const REPLACE_AFTER_MS = 1000

/** @param config has the defaults of the schema, and absolute paths. */
export async function withInstanceDefaults(
  config: CoreConfig,
  sources: ReadonlyMap<string, Layer>,
): Promise<CoreConfig> {
  const { node, cluster, storage } = config
  if (cluster === undefined) return config
  const replaceAfterMs = sources.has('cluster.replaceAfterMs') ? cluster.replaceAfterMs : REPLACE_AFTER_MS
  // The founders have names and addresses that no default could match.
  if (cluster.members !== undefined) return { ...config, cluster: { ...cluster, replaceAfterMs } }
  const hasOwnName = sources.has('node.id')
  const stored = hasOwnName || storage === 'memory' ? undefined : await nameInDirectory(storage.dir)
  const isProtected = cluster.secret !== undefined || cluster.tls !== undefined
  const listen = isProtected && !sources.has('cluster.listen') ? allInterfaces(cluster) : cluster.listen
  return {
    ...config,
    node: hasOwnName ? node : { ...node, id: stored ?? nodeIdFrom(hostname().split('.')[0]!) },
    cluster: { ...cluster, expect: cluster.expect ?? EXPECT, listen, replaceAfterMs },
  }
}

/** A valid `node.id`. Of a long name the end is kept, in which the names of pods differ. */
export const nodeIdFrom = (name: string): string =>
  name
    .replaceAll(/[^\w-]/g, '-')
    .slice(-63)
    .replace(/^[_-]+/, '') || 'n1'

/**
 * The name in the identity of a data directory (runtime/storage/file/identity.ts), which may outlive its host. Undefined
 * if there is none, or it is damaged: opening the directory reports that.
 */
async function nameInDirectory(dir: string): Promise<string | undefined> {
  try {
    const text = await readFile(join(dir, 'identity.json'), 'utf8')
    const { name } = (JSON.parse(text.slice(text.indexOf('\n'))) as { identity: { name: unknown } }).identity
    return typeof name === 'string' ? name : undefined
  } catch {
    return undefined
  }
}

/** With the port at which the others look for this node. */
function allInterfaces({ discovery, advertise }: NonNullable<CoreConfig['cluster']>): string {
  const addresses = [...(discovery?.dns ?? []), advertise ?? DEFAULT_LISTEN, DEFAULT_LISTEN]
  const { port } = addresses.map(parseAddress).find((address) => address !== undefined && address.port > 0)!
  return allInterfacesAt(port)
}

/** `[::]` accepts both IP versions, but not every machine has it. */
export const allInterfacesAt = (port: number): string =>
  `${routableHosts().some((host) => host.includes(':')) ? '[::]' : '0.0.0.0'}:${port}`

/** The IP addresses of this machine, except those for loopback and those that are valid only on one link. */
export function routableHosts(): string[] {
  try {
    return Object.values(networkInterfaces())
      .flatMap((addresses) => addresses ?? [])
      .flatMap(({ address, internal }) =>
        internal || /^(?:169\.254\.|fe80:)/i.test(address) ? [] : [address],
      )
  } catch {
    // Some sandboxes refuse to list them.
    return []
  }
}
