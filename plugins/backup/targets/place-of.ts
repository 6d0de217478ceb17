/** Creates the storage place that the config selects. */
import { join } from 'node:path'
import type { Context } from '../../../core/plugin.ts'
import { type Lifetime, withDeadlines } from './timeouts.ts'
import { directoryPlace } from './directory-place.ts'
import { type BackupConfig, invalidOption } from '../options.ts'
import { ownPlace } from './custom-place.ts'
import type { BackupPlace } from './place.ts'
import { s3Place } from './s3-place.ts'

/** @throws `CONFIG_INVALID` - the config selects none, or more than one. */
export async function placeOf(
  ctx: Lifetime & Pick<Context, 'node'>,
  config: BackupConfig,
): Promise<BackupPlace> {
  const { dir, s3, place } = config
  const named = Object.entries({ dir, s3, place }).flatMap(([name, value]) =>
    value === undefined ? [] : name,
  )
  if (named.length > 1)
    throw invalidOption('', `expected one of dir, s3 and place, found ${named.join(' and ')}`)
  if (s3 !== undefined) return s3Place(s3, ctx)
  if (place !== undefined) return withDeadlines(await ownPlace(place), ctx)
  const path = directoryOf(ctx.node, config)
  if (path !== undefined) return withDeadlines(directoryPlace(path, ctx.node.verifyDataDir), ctx)
  throw invalidOption('', 'expected dir, s3 or place, since the node has no directory of its own; found none')
}

/** The directory for the backups; undefined if the config selects another kind of place, or the node has none. */
export function directoryOf(
  { dataDir }: Context['node'],
  { dir, s3, place }: BackupConfig,
): string | undefined {
  if (s3 !== undefined || place !== undefined) return undefined
  return dir ?? (dataDir === undefined ? undefined : join(dataDir, 'backups'))
}
