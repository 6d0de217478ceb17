/**
 * Makes a `.env` file with a byte order mark work like one without. Some editors on Windows begin a file with that mark, and
 * Node.js takes it for a part of the first name. The first line `A=1` then sets "\uFEFFA" instead of "A".
 */

/** Behind the mark, Node.js also leaves spaces and the word `export` in the name. */
const MARKED_NAME = /^\uFEFF\s*(?:export\s+)?([\w.-]+)$/

/**
 * Sets such a variable under its real name. It is set in `process.env` itself, because config files and libraries such as `pg`
 * and the AWS SDK read it there. A variable that is already set stays as it is, because the environment wins over the file.
 */
export function repairFirstVariable(): void {
  for (const [marked, value] of Object.entries(process.env)) {
    const name = MARKED_NAME.exec(marked)?.[1]
    if (name !== undefined) process.env[name] ??= value
  }
}
