/**
 * Says what it means if a flag of a plugin's verb is given several times. Lists, maps and conditions add up, because
 * dropping one could make a verb do more than the user has asked for. For any other flag, the last value wins.
 *
 * The values are combined into one text that the user could also have typed. So the verb needs no code for repeats, and
 * the node that runs it may be of any version.
 */
import { parseJsonOrText, toJson } from '../../core/codec/tagged-json.ts'
import { isNonArrayObject } from '../../engine/plugin-host/definition-checks.ts'
import { type DerivedOption, itemsIn } from '../../engine/plugin-host/verbs/operation-verb.ts'
import { CliError, invalidValue } from './failure.ts'

/** Combines the two or more values that were given for `flag`, such as `--where`, into one. */
type Combine = (texts: readonly string[], flag: string) => string

const jsonText = (value: unknown): string => JSON.stringify(toJson(value))

const list: Combine = (texts, flag) => jsonText(texts.flatMap((text) => itemsIn(flag, text)))

const map: Combine = (texts, flag) => {
  const fields = texts.flatMap((text) => {
    const value = parseJsonOrText(text)
    if (isNonArrayObject(value)) return Object.entries(value)
    throw invalidValue(flag, text, 'a JSON object')
  })
  return jsonText(Object.fromEntries(fields))
}

/** Refuses different values. It is for conditions of `delete-where` that cannot be combined: dropping one would delete more. */
const onlyOne: Combine = (texts, flag) => {
  if (new Set(texts).size === 1) return texts[0]!
  const quotedTexts = texts.map((text) => JSON.stringify(text)).join(' and ')
  throw new CliError(
    'USAGE',
    `${flag}: found ${quotedTexts}, expected only one`,
    'one --regex that covers both',
  )
}

/**
 * Rules for flags that are declared as single values. A key names a verb and its flag. If it names a plugin instead, as
 * `query --where` does, the rule applies to all verbs of that plugin.
 */
const BUILT_IN = new Map<string, Combine>([
  ['token create --role', (texts) => texts.join(',')],
  // A space could be taken for a part of the previous prefix.
  ['token create --grant', (texts) => texts.join('\n')],
  ['query --where', (texts) => jsonText({ and: texts.map(parseJsonOrText) })],
  ...['suffix', 'contains', 'glob', 'regex', 'pattern'].map(
    (name) => [`delete-where --${name}`, onlyOne] as const,
  ),
])

/**
 * Returns the function that commander calls with each value of a text flag. It returns the flag's value so far, and
 * throws `USAGE` or `INVALID_VALUE` if the values cannot be combined.
 */
export function textParser(
  verb: { readonly name: string; readonly plugin: string },
  flag: string,
  { holds }: DerivedOption,
): (text: string) => string {
  const builtIn = BUILT_IN.get(`${verb.name} ${flag}`) ?? BUILT_IN.get(`${verb.plugin} ${flag}`)
  const combine = holds === undefined ? builtIn : { list, map }[holds]
  const texts: string[] = []
  return (text) => (texts.push(text) > 1 && combine !== undefined ? combine(texts, flag) : text)
}
