/**
 * Finds the config file when the user has not named one.
 *
 * A config is a file such as `concord.config.ts`, or the key `concord` in a package.json. The search begins in the
 * working directory and goes upwards. It ends at the first directory that has a config or a package.json.
 *
 * A config that exists but cannot be used must never be treated as missing, because the node would then silently run
 * with other settings than the user wrote. So an unreadable file, a broken link and a second config in the same
 * directory are errors. Much of this file detects one more case: a file that was probably meant as the config, but has
 * the wrong name or format. For example, `concord-config.json` and `concord.config.toml` each cause an error that says
 * what to do, unless the directory also has a proper config.
 */
import type { Dirent } from 'node:fs'
import { lstat, readdir, readFile } from 'node:fs/promises'
import { basename, dirname, join, resolve } from 'node:path'
import { TextDecoder } from 'node:util'
import { typingErrors } from '../../../core/base/hints.ts'
import { encodingOf } from '../../../engine/helpers/text.ts'
import { ConcordError } from '../../../core/errors.ts'
import { listed } from '../options.ts'
import { isPlainObject } from './layers.ts'

const STEM = 'concord.config'
/**
 * Extensions that Concord does not read. They are config formats of other tools, except `txt`, which Windows editors
 * may append to a name unnoticed.
 */
const UNREAD = ['jsonc', 'json5', 'hjson', 'toml', 'ini', 'xml', 'tsx', 'jsx', 'txt']
/** Names that people may try instead of `concord.config`, such as `concord-config`, `concord.cfg` and `.concordrc`. */
const OTHER_STEMS = /^\.?concord(?:[-_. ]?(?:configs?|configuration|conf|cfg)|[-_.]?rc)$/

const EXTENSIONS = ['ts', 'mts', 'cts', 'mjs', 'js', 'cjs', 'json', 'yaml', 'yml']
export const CONFIG_FILES = EXTENSIONS.map((extension) => `concord.config.${extension}`)

/** The path of the config for this directory; undefined when there is none. */
export async function locateConfig(cwd: string): Promise<string | undefined> {
  for (let dir = resolve(cwd); ; dir = dirname(dir)) {
    const files: string[] = []
    for (const name of CONFIG_FILES) if (await exists(join(dir, name))) files.push(join(dir, name))
    const manifest = join(dir, 'package.json')
    const isProject = await exists(manifest)
    const key = isProject ? await configKey(manifest) : undefined
    if (key === KEY) files.push(manifest)
    if (files.length === 0) files.push(...(await findByListing(dir)))
    if (files.length === 0 && key !== undefined) {
      throw notRead(manifest, `the config is under the key "${key}". Call the key "${KEY}"`)
    }
    if (files.length > 1) throw ambiguous(dir, files)
    if (files.length === 1) return files[0]
    if (isProject || dirname(dir) === dir) return undefined
  }
}

/** Whether anything exists at this path. A broken link counts, so that it is reported when it is read. */
async function exists(path: string): Promise<boolean> {
  try {
    await lstat(path)
    return true
  } catch (cause) {
    const { code } = cause as NodeJS.ErrnoException
    if (code === 'ENOENT' || code === 'ENOTDIR') return false
    throw unreadable(path, cause)
  }
}

/**
 * Searches a directory in which no config has exactly the right name. Returns the files whose names differ from a right
 * name only in case, such as `Concord.config.js`. These are accepted as configs.
 *
 * @throws `CONFIG_NOT_LOADED` - there is no such file, but another file was probably meant to be the config.
 */
async function findByListing(dir: string): Promise<string[]> {
  const entries = await readdir(dir, { withFileTypes: true }).catch(
    (cause: NodeJS.ErrnoException): Dirent[] => {
      // We may lack the permission to list a parent directory. That is no error, because the caller has already looked
      // for the exact names, which needs no listing.
      if (['EACCES', 'EPERM', 'ENOENT', 'ENOTDIR'].includes(cause.code ?? '')) return []
      throw unreadable(dir, cause)
    },
  )
  const configEntries = entries.filter(({ name }) => CONFIG_FILES.includes(name.toLowerCase()))
  if (configEntries.length > 0) return configEntries.map(({ name }) => join(dir, name))
  for (const entry of entries) {
    const reason = entry.isDirectory() ? undefined : misnamed(entry.name, EXTENSIONS)
    if (reason !== undefined) throw notRead(join(dir, entry.name), reason)
  }
  return []
}

const KEY = 'concord'

/**
 * Looks for a config in a package.json. Returns `concord` if that key exists. Otherwise returns a similar key that
 * holds an object, such as "concord-config", so that the caller can report it. Returns undefined if there is neither.
 */
async function configKey(manifest: string): Promise<string | undefined> {
  const bytes = await readFile(manifest).catch((cause: unknown) => {
    throw unreadable(manifest, cause)
  })
  // npm reads only UTF-8, but a config in a UTF-16 file must not be overlooked.
  const text = new TextDecoder(encodingOf(bytes)).decode(bytes)
  if (!/"concord/i.test(text)) return undefined
  try {
    const parsed: unknown = JSON.parse(text)
    if (!isPlainObject(parsed)) return undefined
    if (Object.hasOwn(parsed, KEY)) return declaresPlugin(parsed[KEY]) ? undefined : KEY
    return Object.keys(parsed).find(
      (key) => /^concord(?:[-_.]?(?:kv|config))?$/i.test(key) && isPlainObject(parsed[key]),
    )
  } catch {
    // The file is not valid JSON. If it may contain a config, treat it as the config, so that loading it reports the
    // error. Otherwise ignore it.
    return text.includes(`"${KEY}"`) ? KEY : undefined
  }
}

/**
 * Whether the key `concord` declares this package's plugin, and not a config. A `plugin` that is not a name is
 * probably a misspelt `plugins`.
 */
function declaresPlugin(fields: unknown): boolean {
  if (!isPlainObject(fields)) return false
  const isDeclaration = (name: string): boolean =>
    name === 'plugin' ? typeof fields[name] === 'string' : name === 'callOptions' || name === 'operations'
  const names = Object.keys(fields)
  return names.length > 0 && names.every(isDeclaration)
}

const notRead = (file: string, reason: string): ConcordError =>
  new ConcordError('CONFIG_NOT_LOADED', `${file}: ${reason}`, { details: { file, reason } })

export function unreadable(path: string, cause: unknown): ConcordError {
  const { code, message } = cause as NodeJS.ErrnoException
  const reason = {
    EACCES: 'permission denied',
    EISDIR: 'it is a directory',
    ENOENT: 'the link leads nowhere',
  }[code ?? '']
  return new ConcordError('CONFIG_NOT_LOADED', `${path} cannot be read: ${reason ?? message}`, {
    cause,
    details: { file: path },
  })
}

function ambiguous(dir: string, files: readonly string[]): ConcordError {
  const names = files.map((path) =>
    basename(path) === 'package.json' ? 'the key "concord" of package.json' : basename(path),
  )
  return new ConcordError(
    'CONFIG_NOT_LOADED',
    `${dir} has ${files.length} configs: ${listed(names, 'and')}. Keep one of them`,
    { details: { files } },
  )
}

/**
 * If a file was probably meant as the config, returns why it is not read and what to do. Otherwise returns undefined. A
 * name with a further word, such as `concord.config.n1.js`, is taken to be deliberate. It may be a backup, an example,
 * or the config of one of several nodes that is selected by `--config`.
 *
 * @param readable the extensions that are read, without their dots.
 */
function misnamed(name: string, readable: readonly string[]): string | undefined {
  const { stem, formats } = split(name.toLowerCase(), [...readable, ...UNREAD])
  // A name without a known extension counts only if it is exactly `concord.config` or `.concordrc`. Similar names can
  // have other uses: `concord-config` may be a program, and `concord.conf` may belong to another server.
  const isMeant = formats.length > 0 ? looksLikeStem(stem) : stem === STEM || stem === '.concordrc'
  if (!isMeant) return undefined
  const format = formats.find((extension) => readable.includes(extension))
  if (format !== undefined) return `a config is not looked for under this name. Call it ${STEM}.${format}`
  const names = STEM + listed(readable.map((extension) => `.${extension}`))
  const [unread] = formats
  if (unread === undefined) return `the name has no extension. Call it ${names}`
  const isJavaScript = unread === 'jsonc' || unread === 'json5'
  const advice = isJavaScript
    ? `Write "export default" before its text and call it ${STEM}.mjs`
    : `Write it as ${names}`
  return `Concord does not read .${unread}. ${advice}`
}

/**
 * Splits the known extensions off the end of a name. For example, `concord.config.ts.txt` has the stem `concord.config`
 * and the formats `ts` and `txt`.
 */
function split(name: string, extensions: readonly string[]): { stem: string; formats: string[] } {
  const parts = name.split('.')
  const formats: string[] = []
  while (parts.length > 1 && extensions.includes(parts.at(-1)!)) formats.unshift(parts.pop()!)
  return { stem: parts.join('.'), formats }
}

/**
 * Whether a name without its extensions looks like an attempt at `concord.config`. That is so in two cases:
 * - It matches `OTHER_STEMS`.
 * - It has at most one typing error, as in `concord.confg`, and is no longer than the right name. A longer name, such
 *   as `concorde.config` or `concord.config2`, is taken to be deliberate.
 */
const looksLikeStem = (stem: string): boolean =>
  OTHER_STEMS.test(stem) || (stem.length <= STEM.length && typingErrors(stem, STEM) <= 1)
