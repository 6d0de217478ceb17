/**
 * Refuses an environment that Node.js has misread from a `.env` file. Some editors on Windows begin a file with a byte
 * order mark, and Node.js takes the mark for a part of the first name. `CONCORD_DATA_DIR` would then be unset, and the
 * store would open in another directory.
 */
import { ConcordError } from '../../core/errors.ts'

/** The mark of UTF-8, and the name behind it. Node.js also leaves spaces and the word `export` there. */
const MARKED_NAME = /^\uFEFF\s*(?:export\s+)?([\w.-]+)$/
/** What Node.js makes of the mark of UTF-16. It reads no variable of such a file correctly. */
const UTF16_MARK = '\uFFFD\uFFFD'

/**
 * Checks all variables, because the application or its config may take the place of the store from any of them. A
 * variable that is also set under its real name is accepted, because the environment would win over the file anyway.
 *
 * @throws `CONFIG_INVALID`
 */
export function refuseMisreadVariables(): void {
  for (const marked of Object.keys(process.env)) {
    if (marked.startsWith(UTF16_MARK)) throw misread('every variable')
    const name = MARKED_NAME.exec(marked)?.[1]
    if (name !== undefined && process.env[name] === undefined) throw misread(name)
  }
}

function misread(variable: string): ConcordError {
  const message = `Node.js has misread ${variable} of an env file, because the file begins with a byte order mark. Save it as UTF-8 without that mark`
  return new ConcordError('CONFIG_INVALID', message, { details: { problems: [{ path: '', message }] } })
}
