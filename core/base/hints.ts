/** Advice in error messages: the word that was meant, how to write a number, a command to run. */

/** A longer text gets no hint: it is neither a misspelt name nor a number, and comparing it would be slow. */
const MAX_HINTED_LENGTH = 256

/** ` Did you mean "port"?` with its leading space, or nothing when no candidate is close. */
export function didYouMean(found: string, candidates: Iterable<string>): string {
  const closest = closestTo(found, candidates)
  return closest === undefined ? '' : ` Did you mean "${closest}"?`
}

/**
 * The candidate with the fewest typing errors, at most a third of the word's length; the first one if several are
 * equal.
 */
export function closestTo(found: string, candidates: Iterable<string>): string | undefined {
  if (found.length > MAX_HINTED_LENGTH) return undefined
  let best: string | undefined
  let fewest = Math.max(1, Math.floor(found.length / 3)) + 1
  for (const candidate of candidates) {
    if (Math.abs(found.length - candidate.length) >= fewest) continue
    const distance = typingErrors(found.toLowerCase(), candidate.toLowerCase())
    if (distance >= fewest) continue
    best = candidate
    fewest = distance
  }
  return best
}

/** Insertions, deletions, replacements and swaps of neighbours (Damerau-Levenshtein, restricted). */
export function typingErrors(a: string, b: string): number {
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

/** Names in Redis, etcd, Consul and the usual caches, without case, dashes and underscores. */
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

/** The option of this API that `name` stands for elsewhere; undefined for any other name. */
export function optionElsewhere(name: string): string | undefined {
  if (name.length > MAX_HINTED_LENGTH) return undefined
  const found = plain(name)
  return Object.keys(OTHER_NAMES).find((option) => OTHER_NAMES[option]!.split(' ').includes(found))
}

/**
 * Suggests the option that a caller probably meant, for the end of an error message.
 *
 * ` Did you mean "ttl", in seconds?` with its leading space: for a misspelt option, and for its name in another store.
 * Empty when none of the `known` options was meant.
 */
export function didYouMeanOption(name: string, known: Iterable<string>): string {
  if (name.length > MAX_HINTED_LENGTH) return ''
  const options = [...known]
  const meant = optionElsewhere(name)
  const same = options.find((option) => plain(option) === plain(meant ?? name))
  const option = same ?? closestTo(name, options)
  if (option === undefined) return ''
  // Most other names of a TTL are of milliseconds, or of a point in time.
  const isOtherUnit = (option === 'ttl' && same !== undefined) || name === `${option}Ms`
  return ` Did you mean ${JSON.stringify(option)}${isOtherUnit ? ', in seconds' : ''}?`
}

/** Seconds per unit of a duration; without a unit it is in seconds. */
const UNITS: Readonly<Record<string, number>> = { ms: 0.001, s: 1, m: 60, h: 3600, d: 86_400 }

/** The duration in seconds, or undefined unless the text is a positive duration such as `30`, `500ms` or `1.5h`. */
export function secondsIn(text: string): number | undefined {
  const [, number, unit = 's'] = /^(\d+(?:\.\d+)?)(ms|s|m|h|d)?$/.exec(text) ?? []
  const found = number === undefined ? 0 : Number(number) * UNITS[unit]!
  return found > 0 ? found : undefined
}

/**
 * A sentence for the end of an error message that says how to write a text as the expected number. Empty unless the
 * text is a number or a duration in quotes.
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
 * Quotes a word of a suggested command, unless a shell would read it as it is. On Windows it uses double quotes, the only ones
 * that both cmd.exe and PowerShell know. Within them cmd.exe still expands `%NAME%`. PowerShell would run `$(…)`, so what it
 * interprets is escaped for it: the word may be a key from outside, and cmd.exe then only gets a wrong word.
 */
export function inShell(word: string): string {
  if (process.platform === 'win32') {
    if (/^[\w./+:-]+$/.test(word)) return word
    // PowerShell also ends a text at a typographic quote. The `$` of a share such as `\\host\c$\data` means nothing to it.
    const inert = word.replace(/[`\u201c-\u201e]|\$(?![\\/]|$)/g, '`$&')
    return `"${inert.replace(/(\\*)("|$)/g, '$1$1$2$2')}"`
  }
  return /^[\w./+:,-][\w./~+:,-]*$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`
}

/** Suggests commands that run one after the other. Windows has no separator that all of its shells know. */
export const inTurn = (...commands: readonly string[]): string =>
  commands.join(process.platform === 'win32' ? ', then: ' : ' && ')

/**
 * The command that removes a plugin's commands from the replicated state.
 *
 * @param dataDir data directory of the node to run it on; undefined if the node has none.
 */
export const retireCommand = (plugin: string, dataDir: string | undefined): string =>
  `npx concord-kv plugin retire ${plugin}${dataDir === undefined ? '' : ` --data ${inShell(dataDir)}`}`
