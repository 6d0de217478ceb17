/**
 * Makes a `.env` file with a byte order mark work like one without. Some editors on Windows begin a file with that mark,
 * and `node --env-file` takes it for a part of the first name. The first line `A=1` then sets "\uFEFFA" instead of "A".
 * This file calls such a variable "marked".
 *
 * A variable that is set under its real name wins over a marked one, as the environment wins over the file.
 */

type Environment = Readonly<Record<string, string | undefined>>

/** Behind the mark, Node.js also leaves spaces and the word `export` in the name. */
const MARKED_NAME = /^\uFEFF\s*(?:export\s+)?([\w.-]+)$/

/** The real name and the value that counts, for each marked variable. */
function markedIn(env: Environment): [string, string | undefined][] {
  return Object.keys(env).flatMap((marked) => {
    const name = MARKED_NAME.exec(marked)?.[1]
    return name === undefined ? [] : [[name, env[name] ?? env[marked]]]
  })
}

/** The environment with its marked variables under their real names. `env` is not changed. */
export function repaired(env: Environment): Environment {
  const marked = markedIn(env)
  return marked.length === 0 ? env : { ...env, ...Object.fromEntries(marked) }
}

/** The variables that `repairForNow` has set, and the number of its callers that still need them. */
const added = new Map<string, string | undefined>()
let users = 0

/**
 * Sets the marked variables under their real names in `env`, which must be that of the process. This is for code that is
 * not ours and reads the environment itself, such as a config file. The environment belongs to the application, so call
 * the returned function as soon as that code has run: it removes the variables again.
 */
export function repairForNow(env: Record<string, string | undefined>): () => void {
  for (const [name, value] of markedIn(env)) {
    if (env[name] === undefined) added.set(name, value)
    env[name] = value
  }
  users++
  return () => {
    if (--users > 0) return
    for (const [name, value] of added) if (env[name] === value) delete env[name]
    added.clear()
  }
}
