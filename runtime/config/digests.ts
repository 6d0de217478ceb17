/** Lets the processes that share a node compare their configs, without sending the values. */
import { createHash } from 'node:crypto'
import { isPlainObject, valueAt } from './load/layers.ts'
import type { ResolvedConfig } from './resolve.ts'
import { configSchema } from './schema.ts'
import { describeStore, filesIn, postgresIn } from './storage.ts'

/** A hash for each section of core (`limits`), and for each plugin that is on (`plugins.http`). */
export type ConfigDigests = Readonly<Record<string, string>>

/** Sections that may differ between processes without an effect on the store. */
const PER_PROCESS: ReadonlySet<string> = new Set(['log', 'shared', 'thread'])

export function digestsOf(config: ResolvedConfig): ConfigDigests {
  const compared = { ...config, storage: comparableStorage(config) }
  const sections = Object.keys(configSchema.properties).filter((name) => !PER_PROCESS.has(name))
  const paths = [
    ...sections.map((name) => [name]),
    ...Object.keys(config.definitions).map((name) => ['plugins', name]),
  ]
  const digestOf = (keys: readonly string[]): string =>
    createHash('sha256')
      .update(textOf(valueAt(compared, keys)))
      .digest('base64url')
      .slice(0, 8)
  return Object.fromEntries(paths.map((keys) => [keys.join('.'), digestOf(keys)]))
}

/** A hash of the settings of a slice, without the marks that follow their JSON in the log. */
export const settingsDigestOf = (text: string): string =>
  createHash('sha256').update(text.trimEnd()).digest('base64url').slice(0, 22)

function comparableStorage(config: ResolvedConfig): object {
  const postgres = postgresIn(config)
  // Clients get the digests, and could test guesses of the password against them.
  if (postgres !== undefined)
    return { ...postgres, url: describeStore(postgres), password: undefined, passwordFile: undefined }
  const files = filesIn(config)
  // Different paths may lead to the same directory.
  return files === undefined ? {} : { ...files, dir: '' }
}

/** The sections in which two configs differ. */
export const differences = (digests: ConfigDigests, otherDigests: ConfigDigests): string[] =>
  Object.keys({ ...digests, ...otherDigests }).filter((path) => digests[path] !== otherDigests[path])

/** Independent of the order of fields. Functions and instances cannot be compared, and count as equal. */
function textOf(value: unknown): string {
  if (Array.isArray(value)) return `[${value.map(textOf).join()}]`
  if (isPlainObject(value)) {
    const fields = Object.entries(value).filter(([, field]) => field !== undefined)
    return `{${fields
      .map(([name, field]) => `${name}:${textOf(field)}`)
      .sort()
      .join()}}`
  }
  return ['string', 'number', 'boolean'].includes(typeof value) ? JSON.stringify(value) : typeof value
}
