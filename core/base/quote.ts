/** Shows a caller's text in a message. Such a text may have megabytes, and a message is logged, sent and shown. */
import { abridge } from '../errors.ts'

export { abridge, boundMessage } from '../errors.ts'

/** The text in double quotes, escaped as in JSON. After 100 characters it is cut, and ends in `…`. */
export const quote = (text: string): string => JSON.stringify(abridge(text))

/**
 * Hides what may be secret in a text that is meant as a URL: the user, the password and the query. The URL may be invalid,
 * often because its password has a `/` or a `#`, so everything before the last `@` is hidden.
 */
export function withoutCredentials(text: string): string {
  if (!text.includes(':')) return text
  return text.replace(/^([\w+.-]+:\/\/)?.*@/s, '$1[secret]@').replace(/\?[^=]*=.*/s, '?[secret]')
}
