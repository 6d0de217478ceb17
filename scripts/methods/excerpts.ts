// Chooses what the page prints of a docstring. Editors show all of it. The page has the beginning, which says what a
// method or option does, and the later parts that state a default, a bound, an error or a warning.

/** A later sentence or paragraph is also printed if it has one of these phrases. A test checks that each still occurs. */
export const ESSENTIAL_PHRASES = [
  'and runs the function again',
  'your later calls can overtake it',
  'You must then release the lock',
]

const isEssential = (text: string): boolean => ESSENTIAL_PHRASES.some((phrase) => text.includes(phrase))

/** Whether a sentence has a default, a number or an error code. */
export const statesAFact = (sentence: string): boolean =>
  /[Dd]efault|(?<![\w-])\d|`[A-Z_]{4,}`/.test(sentence) && !sentence.startsWith('For example')

/** Such a sentence is clear without the sentences before it. */
const STATES_THE_DEFAULT = /^(?:Default|The default is|By default|The range is)/

/** Errors that any call can have, with no more than errors.md says of them. */
const COMMON_ERRORS = [
  /^- Throws (?:`INVALID_.*, and )?the (?:other )?errors of (?:a \w+|`db\.(?:get|put)`)\.$/,
  /^- Throws (?:`STOPPED`, )?`AbortError`:/,
  /^- Throws `(?:INVALID_|UNAUTHORIZED)[^.]*(?:an? \w+ is invalid|invalid value|a permission)\.$/i,
]

/** A blank line, unless a list of the paragraph follows it. The items made from tags are no such list. */
const PARAGRAPH_END = /(?<![:\n])\n\n+(?!- (?!`\w+`: |Throws|Returns))|\n(?=- Throws)/

/** Returns each paragraph on one line, and each error as a paragraph. Leaves out examples and type parameters. */
function paragraphsOf(docstring: string): string[] {
  return docstring
    .replaceAll(/(?:\sIn\sthis\sexample,[^]*?)?^```ts\n[^]*?^```/gm, '')
    .replaceAll(/(?<!\n)\n(?!\n|- |\d\. ) */g, ' ')
    .replaceAll(/(?<=\.) `[TV]` is the [^.]*\.(?: Concord does not check it\.)?/g, '')
    .trim()
    .split(PARAGRAPH_END)
}

/** The sentences of the first paragraph. A list counts as part of the sentence that introduces it. */
export const sentencesOf = (docstring: string): string[] =>
  paragraphsOf(docstring)[0]!.split(/(?<=^.*\.) (?=[A-Z`])/)

/**
 * The first `count` sentences, or as many as it takes to reach the last one that is wanted, and the default. No other
 * sentence is skipped on the way, because a later sentence may be false without an earlier one.
 */
export function beginningOf(docstring: string, count: number, isWanted = statesAFact): string {
  const sentences = sentencesOf(docstring)
  const last = sentences.findLastIndex(
    (one) => isEssential(one) || (isWanted(one) && !STATES_THE_DEFAULT.test(one)),
  )
  return sentences.filter((one, at) => at < count || at <= last || STATES_THE_DEFAULT.test(one)).join(' ')
}

/** @param undocumented Options without a docstring of their own. The paragraphs that name them are kept. */
export function excerptOf(
  docstring: string,
  undocumented: readonly string[] = [],
): { text: string; errors: string[] } {
  const [first, ...later] = paragraphsOf(docstring)
  const { errors = [], prose = [] } = Object.groupBy(later, (one) =>
    one.startsWith('- Throws') ? 'errors' : 'prose',
  )
  const isNeeded = (paragraph: string): boolean =>
    /^- |^.*(?:[Dd]efault|at most)/.test(paragraph) ||
    isEssential(paragraph) ||
    undocumented.some((name) => paragraph.includes(`\`${name}\``))
  return {
    text: [first, ...prose.filter(isNeeded)].join('\n\n'),
    errors: errors
      .map((error) => beginningOf(error, 1))
      .filter((error) => !COMMON_ERRORS.some((common) => common.test(error))),
  }
}
