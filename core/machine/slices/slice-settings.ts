/**
 * The settings of a slice: the part of its plugin's options that `apply` may read. They are replicated as JSON text with
 * sorted keys, so that members compare them as strings, and give the same object to the slice.
 */
import { MalformedError } from '../../codec/bytes.ts'

export interface SliceSettings {
  readonly text: string
  /** Deeply frozen: all calls of the slice share it. */
  readonly value: unknown
}

/** Maximum size of the text, in bytes of UTF-8. */
export const MAX_SETTINGS_BYTES = 256 * 1024

/**
 * Appended to the JSON of the settings of a plugin that every member must run, so that a backup shows which plugins its values
 * need. It is white space, so it does not change the parsed settings.
 */
export const EVERY_MEMBER_MARK = '\n'

export const needsEveryMember = (text: string): boolean => text.endsWith(EVERY_MEMBER_MARK)

/** Throws `MalformedError`. */
export function parseSettings(text: string): SliceSettings {
  try {
    return { text, value: JSON.parse(text, (_, value: unknown) => Object.freeze(value)) }
  } catch {
    throw new MalformedError('expected the settings of a slice as JSON', 0)
  }
}
