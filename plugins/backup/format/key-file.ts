/** Reads the encryption key from a separate file, which is how orchestrators provide secrets. */
import { readFile, stat } from 'node:fs/promises'
import { type Context, decodeText, UndecodableText } from '../../../core/plugin.ts'
import { type BackupConfig, invalidOption } from '../options.ts'

const LEAST = 16
/** Not the group: Kubernetes makes the files of Secrets readable by the group of the pod. */
const OTHERS_MAY_READ = 0o004

/** @throws `CONFIG_INVALID` - `keyFile` cannot be read, contains no key, or is used together with `key`. */
export async function withKey(
  config: BackupConfig,
  log: Pick<Context['log'], 'warn'>,
): Promise<BackupConfig> {
  const { key, keyFile, oldKeys } = config
  if (keyFile === undefined) return config
  if (key !== undefined) throw invalidOption('keyFile', 'expected key or keyFile, found both')
  const bytes = await readFile(keyFile).catch((error: Error) => {
    throw invalidOption('keyFile', `expected a file that can be read: ${error.message}`)
  })
  const { mode } = await stat(keyFile)
  // Windows has no such modes.
  if (process.platform !== 'win32' && (mode & OTHERS_MAY_READ) !== 0)
    log.warn(
      `plugins.backup.keyFile: ${keyFile} has mode ${(mode & 0o777).toString(8)}: every user of this machine may read the key; expected 600 or 640`,
    )
  const text = textOf(bytes)
  const found = text.trim()
  if (found.length < LEAST)
    throw invalidOption(
      'keyFile',
      `${keyFile} contains ${found.length} characters, expected at least ${LEAST}`,
    )
  // Earlier versions removed one newline only, kept the byte order mark, and replaced all bytes that are not UTF-8 by
  // the same character.
  const before = [text, bytes.toString()]
    .map((one) => one.replace(/\r?\n$/, ''))
    .filter((one) => one !== found)
  return { ...config, key: found, oldKeys: [...oldKeys, ...new Set(before)] }
}

/** Text from any editor; for other bytes, one character for each, so that two keys never become the same. */
function textOf(bytes: Buffer): string {
  try {
    return decodeText(bytes)
  } catch (error) {
    if (error instanceof UndecodableText) return bytes.toString('latin1')
    throw error
  }
}
