/**
 * Keeps credentials out of messages, which end up in the logs of CI and of hosting platforms. A message may quote a
 * setting, or an error of a library that quotes one, so its author cannot know whether it has a secret. Therefore every
 * error of Concord, every log line and every message of the command line passes `hideCredentials`.
 *
 * Callers choose these texts, and they may have megabytes. So each pattern here must take linear time.
 */

/** What is shown in place of a secret. */
export const HIDDEN = '[secret]'

/** Most messages have none of these, and need no further look. */
const MAY_HAVE_SECRET = /[@=]|sk_concord_|PRIVATE KEY-----/
const TOKEN = /sk_concord_[\w.~-]{16}[\w.~-]*/g
/** A message may quote the first line alone, to say what it has found. That line is no secret. */
const PRIVATE_KEY =
  /-----BEGIN [A-Z ]{0,20}PRIVATE KEY-----(?!")(?:.*?-----END [A-Z ]{0,20}PRIVATE KEY-----|.*)/gs
/** A parameter of a URL whose name indicates a secret. The group is the part before the value. */
const SECRET_PARAMETER =
  /([?&][\w-]{0,32}(?:password|pwd|secret|token|credential|signature|sig|(?:api|access)[-_]?key)=)[^\s&"]+/gi
/** The password of a connection string such as `host=db password=abc`. The group is the part before the value. */
const PASSWORD_SETTING = /((?:^|[\s"';])password=)(?:'[^']*'?|[^\s";]+)/gi
/** The credentials of an address without a scheme, as in `ada:abc@proxy:3128`. The port tells it from a store key. */
const BEFORE_ADDRESS = /(?<![^\s"'])[\w.%=-]+:(?!\/\/)[^\s"']*@(?=[\w.-]+:\d{2,5}(?!:?\w))/g
/** A host that is no name of a user, with its port: `localhost:4000`, `10.0.0.1:4000`, `[::1]:4000`. */
const HOST_AND_PORT = /^(?:localhost|\[[\da-f:]+\]|(?:\d{1,3}\.){3}\d{1,3}):\d{2,5}$/i
/** How a message begins the URL that it expects. */
const EXAMPLE = 'user:password@host:'

/** Hides the credentials in a message: those of URLs and connection strings, Concord's tokens, and private keys. */
export function hideCredentials(message: string): string {
  if (!MAY_HAVE_SECRET.test(message)) return message
  return message
    .replace(PRIVATE_KEY, HIDDEN)
    .split('://')
    .map((part, index) => (index === 0 ? part : withoutUser(part)))
    .join('://')
    .replace(BEFORE_ADDRESS, `${HIDDEN}@`)
    .replace(SECRET_PARAMETER, `$1${HIDDEN}`)
    .replace(PASSWORD_SETTING, `$1${HIDDEN}`)
    .replace(TOKEN, `sk_concord_${HIDDEN}`)
}

/**
 * Hides the user and the password of a URL. A URL is often quoted because it is invalid, with a `/`, an `@` or a space
 * in its password. So the credentials reach up to the last `@`.
 *
 * @param rest the text after `://`, up to the next URL or the end of the message.
 */
function withoutUser(rest: string): string {
  // In `file:///node_modules/@scope` and `https://host/users/ada@example.com`, the `@` belongs to the path.
  const [authority] = /^[^\s/?#]*/.exec(rest)!
  if (!/[:@]/.test(authority) || HOST_AND_PORT.test(authority) || rest.startsWith(EXAMPLE)) return rest
  const [url] = /^\S*/.exec(rest)!
  const hasSpaceInPassword = !url.includes('@') && !/:\d+\W*$|^\[/.test(authority)
  const withCredentials = hasSpaceInPassword ? /^[^\n"@]*(?:@\S*)?/.exec(rest)![0] : url
  const end = withCredentials.lastIndexOf('@')
  return end === -1 ? rest : HIDDEN + rest.slice(end)
}

/**
 * Like `hideCredentials`, for a whole value that is meant as a URL. More can be hidden in it than in a message: all
 * before the last `@`, even without a scheme, and the whole query.
 */
export function withoutCredentials(value: string): string {
  if (!value.includes(':')) return value
  const url = value.replace(/^([\w+.-]+:\/\/)?.*@/s, `$1${HIDDEN}@`)
  const queryStart = url.indexOf('?')
  return queryStart !== -1 && url.includes('=', queryStart) ? `${url.slice(0, queryStart)}?${HIDDEN}` : url
}
