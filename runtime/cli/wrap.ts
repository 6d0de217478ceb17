/** Wraps prose for a terminal. What a user may paste stays on one line, even if that line gets too long. */

/** The start of a command. The command lasts until the end of its clause. */
const COMMAND = /(?:npx|npm|pnpm|yarn|bun|deno|CREATE|ALTER|GRANT) /
/** A path. It may contain spaces, so it lasts until the last word of its clause that has a separator. */
const PATH = /\(?(?:[.~]*|[A-Za-z]:)[/\\](?:(?:(?![.,;:] | [/\\]).)*[/\\])?[^ ]*/
const QUOTED = /"[^"]*"|`[^`]*`|\B'[^']*'\B/
const CLAUSE = `(?:${QUOTED.source}|.)*?(?:[.,;:](?= )|$)`
const PIECE = new RegExp(` *(?:${COMMAND.source}${CLAUSE}|${PATH.source}|(?:${QUOTED.source}|[^ ])+)`, 'g')

/** The lines of `text`, of at most `width` characters where it can be broken. Its own line breaks are kept. */
export function wrap(text: string, width: number): string[] {
  return text.split('\n').flatMap((paragraph) => {
    const [first = '', ...pieces] = paragraph.match(PIECE) ?? []
    const lines = [first]
    for (const piece of pieces) {
      if (lines.at(-1)!.length + piece.length <= width) lines[lines.length - 1] += piece
      else lines.push(piece.trimStart())
    }
    return lines
  })
}
