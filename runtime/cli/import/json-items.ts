/** Reads the objects of one large array in JSON documents, one at a time, so that a file of any size fits into memory. */

/** Bound of the text of a document outside of the array. */
const MAX_REST_CHARACTERS = 1024 * 1024
const STRUCTURE = /["{}[\]]/g
const STRING_END = /["\\]/g

export type Found =
  /** An object of the array. `length`: of its JSON. */
  | { readonly item: unknown; readonly length: number }
  /** A complete document, in which the array is empty. */
  | { readonly rest: unknown }

export class JsonItems {
  readonly #field: RegExp | undefined
  readonly #maxCharacters: number
  #depth = 0
  #isInArray = false
  #isInString = false
  #isEscaped = false
  #item = ''
  #rest = ''

  /** @param field of the document, which holds the array; undefined: the document is the array. */
  constructor(field: string | undefined, maxCharacters: number) {
    this.#field = field === undefined ? undefined : new RegExp(`"${field}"\\s*:\\s*\\[$`)
    this.#maxCharacters = maxCharacters
  }

  get #arrayDepth(): number {
    return this.#field === undefined ? 1 : 2
  }

  /** Takes the next piece of the text. @throws `SyntaxError` */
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
      const found = end < text.length ? this.#addMark(text[end]!) : undefined
      if (found !== undefined) yield found
    }
  }

  /** @throws `SyntaxError` - the last document is incomplete. */
  end(): void {
    if (this.#depth > 0 || this.#rest.trim() !== '')
      throw new SyntaxError('the file ends before its JSON does')
  }

  #addString(text: string, from: number): number {
    STRING_END.lastIndex = this.#isEscaped ? from + 1 : from
    const found = STRING_END.exec(text)
    const to = found === null ? text.length : found.index + 1
    this.#isEscaped = found?.[0] === '\\'
    this.#isInString = found?.[0] !== '"'
    this.#append(text.slice(from, to))
    return to
  }

  #addMark(mark: string): Found | undefined {
    if (mark === '"') this.#isInString = true
    if (mark === '{' || mark === '[') this.#depth++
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

  #append(text: string): void {
    if (!this.#isInArray) this.#rest += text
    else if (this.#depth > this.#arrayDepth) this.#item += text
    else if (/[^\s,]/.test(text)) throw new SyntaxError('expected an object')
    if (this.#item.length > this.#maxCharacters || this.#rest.length > MAX_REST_CHARACTERS)
      throw new SyntaxError('it is longer than any entry of an export')
  }
}
