/** The layout of all help pages: they fit the terminal, or 80 columns, and every summary is a sentence. */
import { type Command, Help, type HelpConfiguration } from 'commander'

/**
 * The greatest width of the first column. A longer verb or option gets a line of its own, so that it does not widen the
 * column of all others.
 */
const MAX_TERM_WIDTH = 24

export const HELP_LAYOUT: HelpConfiguration = {
  showGlobalOptions: false,
  subcommandTerm: (verb) => `${verb.name()} ${verb.usage()}`.replace(' [options]', '').trim(),
  subcommandDescription: (verb) => asSentence(verb.summary() || verb.description() || verbsOfFamily(verb)),
  commandDescription: (verb) => asSentence(verb.description()),
  padWidth: (verb, help) => Math.min(Help.prototype.padWidth.call(help, verb, help), MAX_TERM_WIDTH),
  formatItem(term, width, description, help) {
    const format = (shown: string): string =>
      Help.prototype.formatItem.call(help, shown, width, description, help)
    return term.length <= width || description === '' ? format(term) : `  ${term}\n${format('')}`
  },
}

/** Describes a family of verbs that has no summary, because a plugin declares only its verbs. */
const verbsOfFamily = ({ commands }: Command): string =>
  commands.length === 0 ? '' : `Verbs: ${commands.map((verb) => verb.name()).join(', ')}`

/** Adds the capital and the full stop that plugins may leave out of their summaries. */
export const asSentence = (text: string): string =>
  text.replace(/^\p{Ll}(?=\p{Ll}*[ ,])/u, (first) => first.toUpperCase()).replace(/[^.!?]$/, '$&.')
