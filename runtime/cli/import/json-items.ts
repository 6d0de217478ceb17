/**
 * Reads a JSON array one object at a time, so that `concord import` can read an export that is too large for memory.
 *
 * The caller passes the text to `add` in pieces, which may end anywhere. `JsonItems` is not a full parser. It only
 * follows strings and brackets to find where each object of the array ends, and gives that object's text to
 * `JSON.parse`. The text outside of the array is called the "rest", and is parsed when the document ends. Several
 * documents may follow one another.
 *
 * For example, with the field `kvs`, the text `{"kvs":[{"a":1},{"a":2}],"more":true}` yields the items `{ a: 1 }` and
 * `{ a: 2 }`, and then the rest `{ kvs: [], more: true }`.
 */

/** The maximum length of a document's text outside of the array. */
const MAX_REST_CHARACTERS = 1024 * 1024
/** Finds the next quote, brace or bracket. These are the "marks" that `#addMark` handles. */
const STRUCTURE = /["{}[\]]/g
const STRING_END = /["\\]/g

export type Found =
  /** One object of the array, and the length of its JSON text. */
  | { readonly item: unknown; readonly length: number }
  /** A document that has ended. Its array is empty here, because the objects were yielded before. */
  | { readonly rest: unknown }

export class JsonItems {
  /** Matches the rest if it ends with the field's name and the array's opening bracket, as in `"kvs": [`. */
  readonly #field: RegExp | undefined
  readonly #maxCharacters: number
  /** How many braces and brackets are open. */
  #depth = 0
  #isInArray = false
  #isInString = false
  /** Whether the last character was a backslash that escapes the next one, which may be in the next piece. */
  #isEscaped = false
  /** The text of the current object so far. */
  #item = ''
  #rest = ''

  /**
   * @param field the property of the document that holds the array. Undefined if the document itself is the array.
   * @param maxCharacters the maximum length of the text of one object in the array.
   */
  constructor(field: string | undefined, maxCharacters: number) {
    this.#field = field === undefined ? undefined : new RegExp(`"${field}"\\s*:\\s*\\[$`)
    this.#maxCharacters = maxCharacters
  }

  /** The value of `#depth` inside the array, between its objects. */
  get #arrayDepth(): number {
    return this.#field === undefined ? 1 : 2
  }

  /**
   * Takes the next piece of the text, and yields the objects and documents that end in it.
   *
   * @throws `SyntaxError` - the JSON is invalid or too long.
   */
  *add(text: string): Generator<Found, void, undefined> {
    for (let at = 0; at < text.length;) {
      if (this.#isInString) {
        at = this.#addString(text, at)
        continue
      }
      STRUCTURE.lastIndex = at
      const end = STRUCTURE.exec(text)?.index ?? text.length
      this.#append(text.slice(at, end))
      at = end + 1
      const part = end < text.length ? this.#addMark(text[end]!) : undefined
      if (part !== undefined) yield part
    }
  }

  /** @throws `SyntaxError` - the last document is incomplete. */
  end(): void {
    if (this.#depth > 0 || this.#rest.trim() !== '')
      throw new SyntaxError('the file ends before its JSON does')
  }

  /** Reads inside a string, through the next backslash or the closing quote. Returns where to continue in `text`. */
  #addString(text: string, from: number): number {
    STRING_END.lastIndex = this.#isEscaped ? from + 1 : from
    const match = STRING_END.exec(text)
    const to = match === null ? text.length : match.index + 1
    this.#isEscaped = match?.[0] === '\\'
    this.#isInString = match?.[0] !== '"'
    this.#append(text.slice(from, to))
    return to
  }

  /** Handles a quote, brace or bracket outside of strings. Returns the object or document that it ends, if any. */
  #addMark(mark: string): Found | undefined {
    if (mark === '"') this.#isInString = true
    if (mark === '{' || mark === '[') this.#depth++
    // The array's own brackets belong to the rest. So leave the array before `#append`, but enter it after `#append`.
    if (mark === ']' && this.#depth === this.#arrayDepth) this.#isInArray = false
    this.#append(mark)
    if (mark === '[' && this.#depth === this.#arrayDepth)
      this.#isInArray = this.#field?.test(this.#rest) ?? true
    if (mark !== '}' && mark !== ']') return undefined
    if (--this.#depth <= 0) {
      const rest: unknown = JSON.parse(this.#rest)
      this.#rest = ''
      return { rest }
    }
    if (!this.#isInArray || this.#depth > this.#arrayDepth) return undefined
    const json = this.#item
    this.#item = ''
    return { item: JSON.parse(json), length: json.length }
  }

  /** Adds text to the rest or to the current object. Drops the commas and white space between the objects. */
  #append(text: string): void {
    if (!this.#isInArray) this.#rest += text
    else if (this.#depth > this.#arrayDepth) this.#item += text
    else if (/[^\s,]/.test(text)) throw new SyntaxError('expected an object')
    if (this.#item.length > this.#maxCharacters || this.#rest.length > MAX_REST_CHARACTERS)
      throw new SyntaxError('it is longer than any entry of an export')
  }
}
