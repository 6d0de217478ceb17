/**
 * Builds the advice at the end of error messages, so that a user learns how to correct a mistake. There are three
 * kinds:
 * - The name that was probably meant. For the option `expire`, the hint is ` Did you mean "ttl", in seconds?`.
 * - How to write a number. For the text '5m' where seconds are expected, the hint is ` Write 300.`.
 * - A shell command to run, quoted so that the user can paste it.
 *
 * A hint of the first two kinds begins with a space, and is empty if there is no advice. So a caller can append it to a
 * message without a check.
 */

/** A longer text gets no hint: it is neither a misspelt name nor a number, and comparing it would be slow. */
const MAX_HINTED_LENGTH = 256

/** Returns a hint such as ` Did you mean "port"?`, or an empty string if no candidate is close to `word`. */
export function didYouMean(word: string, candidates: Iterable<string>): string {
  const closest = closestTo(word, candidates)
  return closest === undefined ? '' : ` Did you mean "${closest}"?`
}

/**
 * Returns the candidate that differs from `word` by the fewest typing errors, ignoring case. If several are equally
 * close, returns the first. Returns undefined if every candidate has too many errors. One error is always allowed, and
 * a longer `word` may have one error per three characters.
 */
export function closestTo(word: string, candidates: Iterable<string>): string | undefined {
  if (word.length > MAX_HINTED_LENGTH) return undefined
  let best: string | undefined
  let fewest = Math.max(1, Math.floor(word.length / 3)) + 1
  for (const candidate of candidates) {
    // Each character of difference in length is one error, so this candidate may be ruled out by its length alone.
    if (Math.abs(word.length - candidate.length) >= fewest) continue
    const distance = typingErrors(word.toLowerCase(), candidate.toLowerCase())
    if (distance >= fewest) continue
    best = candidate
    fewest = distance
  }
  return best
}

/**
 * Counts the typing errors that turn `a` into `b`. An error is an inserted, deleted or replaced character, or a swap of
 * two neighbours. This is the restricted Damerau-Levenshtein distance.
 */
export function typingErrors(a: string, b: string): number {
  // Fill a table row by row. Column `j` of row `i` has the errors between the first `i` characters of `a` and the first
  // `j` characters of `b`. Only the two previous rows are needed to compute a row.
  let beforeLast: number[] = []
  let last = Array.from({ length: b.length + 1 }, (_, column) => column)
  for (let i = 1; i <= a.length; i++) {
    const row = [i]
    for (let j = 1; j <= b.length; j++) {
      const replaced = last[j - 1]! + (a[i - 1] === b[j - 1] ? 0 : 1)
      let errors = Math.min(replaced, last[j]! + 1, row[j - 1]! + 1)
      const swapped = i > 1 && j > 1 && a[i - 1] === b[j - 2] && a[i - 2] === b[j - 1]
      if (swapped) errors = Math.min(errors, beforeLast[j - 2]! + 1)
      row.push(errors)
    }
    beforeLast = last
    last = row
  }
  return last[b.length]!
}

/**
 * For each of Concord's options, the names that it has in Redis, etcd, Consul and the usual caches. The names are
 * separated by spaces, and are written in lower case without dashes and underscores, as `plain` returns them.
 */
const OTHER_NAMES: Readonly<Record<string, string>> = {
  ttl:
    'ex px exat pxat expire expires expireat expiresat expirein expiresin expiry expiration expirationttl ' +
    'maxage lease ttlms ttls ttlsec ttlseconds',
  timeoutMs: 'timeout timeouts timeoutsec timeoutseconds deadline deadlinems',
  ifAbsent: 'nx setnx ifnotexist ifnotexists onlyifabsent prevexist create',
  ifRevision: 'cas revision version ifversion ifmatch previndex modrevision',
  expected: 'ifvalue ifequals oldvalue prevvalue previous',
  requestId: 'idempotencykey idempotent dedupeid',
  by: 'amount delta step',
  prefix: 'startswith match pattern',
  after: 'cursor startafter from',
  minRevision: 'minindex waitindex',
}

const plain = (name: string): string => name.toLowerCase().replaceAll(/[-_]/g, '')

/** Returns Concord's option for a name from another store, such as `ifAbsent` for `NX`. Undefined for other names. */
export function optionElsewhere(name: string): string | undefined {
  if (name.length > MAX_HINTED_LENGTH) return undefined
  const plainName = plain(name)
  return Object.keys(OTHER_NAMES).find((option) => OTHER_NAMES[option]!.split(' ').includes(plainName))
}

/**
 * Suggests the option that a caller probably meant, for the end of an error message.
 *
 * `name` may be a misspelt option, or the name of the option in another store. The result is a sentence with a leading
 * space, such as ` Did you mean "ttl", in seconds?`. It is empty if none of the `known` options fits.
 */
export function didYouMeanOption(name: string, known: Iterable<string>): string {
  if (name.length > MAX_HINTED_LENGTH) return ''
  const options = [...known]
  const meant = optionElsewhere(name)
  const same = options.find((option) => plain(option) === plain(meant ?? name))
  const option = same ?? closestTo(name, options)
  if (option === undefined) return ''
  // Add "in seconds" if the caller probably had another unit in mind. There are two such cases:
  // - `name` is another name for `ttl`. Many such names stand for milliseconds (`px`) or for a point in time (`exat`).
  // - `name` is the option followed by `Ms`.
  const isOtherUnit = (option === 'ttl' && same !== undefined) || name === `${option}Ms`
  return ` Did you mean ${JSON.stringify(option)}${isOtherUnit ? ', in seconds' : ''}?`
}

/** The number of seconds in each unit of a duration. */
const UNITS: Readonly<Record<string, number>> = { ms: 0.001, s: 1, m: 60, h: 3600, d: 86_400 }

/**
 * Converts a duration such as `30`, `500ms` or `1.5h` to seconds. A number without a unit is in seconds. Returns
 * undefined if the text is not a positive duration.
 *
 * @param minimum pass 0 to accept a duration of zero too.
 */
export function secondsIn(text: string, minimum?: 0): number | undefined {
  const [, number, unit = 's'] = /^(\d+(?:\.\d+)?)(ms|s|m|h|d)?$/.exec(text) ?? []
  const seconds = Number(number) * UNITS[unit]!
  return seconds > 0 || seconds === minimum ? seconds : undefined
}

/**
 * Returns a hint for a caller who has passed a string where a number is expected. For example, '10,000' gives ` Write
 * 10000.`. The hint is empty unless `found` is a string that holds a number or a duration.
 *
 * @param unit the unit of the expected number, to which a duration such as '5m' is converted. If it is undefined, a
 *   duration gets no hint.
 */
export function numberHint(found: unknown, unit: 'seconds' | 'milliseconds' | undefined): string {
  if (typeof found !== 'string' || found.length > MAX_HINTED_LENGTH) return ''
  const text = found.trim().toLowerCase()
  if (/^\d{1,3}(?:[_,' ]\d{3})+$/.test(text)) return ` Write ${text.replaceAll(/\D/g, '')}.`
  if (/^\d+(?:\.\d+)?$/.test(text)) return ` Write ${Number(text)}, without quotes.`
  const seconds = unit === undefined ? undefined : secondsIn(text.replace(/\s+/, ''))
  if (seconds === undefined) return ''
  const number = unit === 'seconds' ? seconds : seconds * 1000
  return ` Write ${Number(number.toPrecision(12))}.`
}

/**
 * Quotes one word of a suggested shell command. A word that needs no quotes is returned as it is.
 *
 * On Windows it uses double quotes, the only quotes that both cmd.exe and PowerShell know. No escaping is right for
 * both shells, so the word is escaped for the more dangerous one, PowerShell. The word may be a key from an untrusted
 * source, and PowerShell would run a `$(…)` in it. In cmd.exe, the escapes may give a wrong word, and `%NAME%` is still
 * expanded within the quotes.
 */
export function inShell(word: string): string {
  if (process.platform === 'win32') {
    if (/^[\w./+:-]+$/.test(word)) return word
    // Put a backtick before each character that PowerShell interprets: a backtick, a `$`, and a typographic double
    // quote, which would end the string. A `$` before a slash, a backslash or the end means nothing to PowerShell, so a
    // share such as `\\host\c$\data` stays as it is.
    const inert = word.replace(/[`\u201c-\u201e]|\$(?![\\/]|$)/g, '`$&')
    // Double each `"`. Also double the backslashes before a `"` or at the end, which would otherwise escape a quote.
    return `"${inert.replace(/(\\*)("|$)/g, '$1$1$2$2')}"`
  }
  return /^[\w./+:,-][\w./~+:,-]*$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`
}

/**
 * Joins commands that the user should run one after the other. On Windows they are joined with words, because no
 * separator works in all of its shells.
 */
export const inSequence = (...commands: readonly string[]): string =>
  commands.join(process.platform === 'win32' ? ', then: ' : ' && ')

/**
 * Returns the shell command that retires a plugin, which deactivates the plugin's part of the replicated state machine.
 *
 * @param dataDir the data directory of the node to run the command on. Undefined if the node has none.
 */
export const retireCommand = (plugin: string, dataDir: string | undefined): string =>
  `npx --no-install concord-kv plugin retire ${plugin}${dataDir === undefined ? '' : ` --data ${inShell(dataDir)}`}`
