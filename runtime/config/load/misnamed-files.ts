/** Detects files that were meant to be the config but have a wrong name. Only the name is checked, not the contents. */
import { typingErrors } from '../../../core/base/suggest.ts'
import { listed } from '../options.ts'

const STEM = 'concord.config'
/** Config formats of other tools, and the extension that Windows editors add to a name when extensions are hidden. */
const UNREAD = ['jsonc', 'json5', 'hjson', 'toml', 'ini', 'xml', 'tsx', 'jsx', 'txt']
const OTHER_STEMS = /^\.?concord(?:[-_. ]?(?:configs?|configuration|conf|cfg)|[-_.]?rc)$/

/**
 * Why a file that looks like a config is not read. Undefined for any other file, also if its name has a further word,
 * as those of backups, examples, and configs of several nodes that are selected by `--config`.
 *
 * @param readable the extensions that are read, without their dots.
 */
export function misnamed(name: string, readable: readonly string[]): string | undefined {
  const { stem, formats } = split(name.toLowerCase(), [...readable, ...UNREAD])
  // Without an extension, `concord-config` is a program and `concord.conf` belongs to another server.
  const isMeant = formats.length > 0 ? looksLikeStem(stem) : stem === STEM || stem === '.concordrc'
  if (!isMeant) return undefined
  const format = formats.find((one) => readable.includes(one))
  if (format !== undefined) return `a config is not looked for under this name. Call it ${STEM}.${format}`
  const names = STEM + listed(readable.map((one) => `.${one}`))
  const [unread] = formats
  if (unread === undefined) return `the name has no extension. Call it ${names}`
  const isJavaScript = unread === 'jsonc' || unread === 'json5'
  const advice = isJavaScript
    ? `Write "export default" before its text and call it ${STEM}.mjs`
    : `Write it as ${names}`
  return `Concord does not read .${unread}. ${advice}`
}

/** `concord.config.ts.txt` has two formats. */
function split(name: string, known: readonly string[]): { stem: string; formats: string[] } {
  const parts = name.split('.')
  const formats: string[] = []
  while (parts.length > 1 && known.includes(parts.at(-1)!)) formats.unshift(parts.pop()!)
  return { stem: parts.join('.'), formats }
}

/** One typing error at most, and nothing added: `concorde.config` and `concord.config2` are names of their own. */
const looksLikeStem = (stem: string): boolean =>
  OTHER_STEMS.test(stem) || (stem.length <= STEM.length && typingErrors(stem, STEM) <= 1)
