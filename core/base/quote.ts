/** Shows a caller's text in a message. Such a text may have megabytes, and a message is logged, sent and shown. */
import { hideCredentials } from '../credentials.ts'
import { abridge } from '../errors.ts'

export { abridge, boundMessage } from '../errors.ts'
export { withoutCredentials } from '../credentials.ts'

/**
 * The text in double quotes, escaped as in JSON, and with its credentials hidden. After 100 characters it is cut, and
 * ends in `…`.
 */
export const quote = (text: string): string => JSON.stringify(abridge(hideCredentials(text)))
