/** Shows a caller's text in a message. Such a text may have megabytes, and a message is logged, sent and shown. */

/** Enough to recognize a name or a key. */
const QUOTED_LENGTH = 100

/** The bound of a whole message, and of one text in the `details` of an error or in a line of the log. */
export const MAX_MESSAGE_LENGTH = 8192

/** The text in double quotes, escaped as in JSON. After 100 characters it is cut, and ends in `…`. */
export const quote = (text: string): string => JSON.stringify(abridge(text))

/** Like `quote`, without quotes and escapes: for a name in a path, or in the `details` of an error. */
export const abridge = (text: string): string =>
  text.length <= QUOTED_LENGTH ? text : `${text.slice(0, QUOTED_LENGTH).toWellFormed()}…`

/**
 * Cuts the middle out of a message beyond `MAX_MESSAGE_LENGTH`: its start names the subject, and its end says what was
 * expected. For messages that contain a caller's text without `quote`, such as those of plugins and libraries.
 */
export function boundMessage(message: string): string {
  if (message.length <= MAX_MESSAGE_LENGTH) return message
  const kept = MAX_MESSAGE_LENGTH / 2 - 32
  const gap = `… (${message.length - 2 * kept} more characters) …`
  return `${message.slice(0, kept)}${gap}${message.slice(-kept)}`.toWellFormed()
}
