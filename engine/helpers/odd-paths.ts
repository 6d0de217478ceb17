/**
 * Detects paths that are written for a shell, which nothing here expands: `~/data`, `$HOME/data`, quotes from an env
 * file, a Windows line end. A node would start on an empty directory of that name, and a backup would land in one.
 * The config, the calls and the command line all check their directories here.
 */
import { existsSync } from 'node:fs'
import { homedir } from 'node:os'
import { resolve } from 'node:path'

/**
 * A variable that nothing has replaced: `${HOME}` in YAML or in a quoted string, Compose's `${DIR:-/data}`, `%APPDATA%`,
 * Kubernetes' `$(POD_NAME)`.
 */
const REFERENCE =
  /\$\{([A-Za-z_]\w*)(?:[-:?+=].*?)?\}+|\$\(([A-Za-z_]\w*)\)|\$([A-Za-z_]\w*)|%([A-Za-z_]\w*)%/g

/** What was found, and what to write instead; undefined if nothing is wrong, or if a file of that name exists. */
export function oddPath(path: string, base = '.'): string | undefined {
  const mistake = oddity(path)
  const problem = urlProblem(path) ?? (mistake && `found ${JSON.stringify(path)}: ${mistake}`)
  return problem === undefined || existsSync(resolve(base, path)) ? undefined : problem
}

/** The URL is not shown, because it may have a password. */
function urlProblem(path: string): string | undefined {
  const scheme = /^[a-z][a-z\d+.-]+:\/\//i.exec(path)?.[0]
  return scheme && `found a URL that begins with ${scheme}, expected a path on this machine`
}

/** `docker --env-file` and systemd may pass on the quotes of a value that was written for a shell. */
export const isQuoted = (text: string): boolean => /^(?:"[^"]*"|'[^']*')$/.test(text)

function oddity(path: string): string | undefined {
  const write = (name: string): string => `Write ${JSON.stringify(name)}`
  const trimmed = path.trim()
  if (isQuoted(trimmed)) return `the quotes would be part of the name. ${write(trimmed.slice(1, -1))}`
  if (trimmed !== path) return `the space around it would be part of the name. ${write(trimmed)}`
  if (/^~(?:[/\\]|$)/.test(path)) {
    const home = homeIfAny()
    const advice = home === undefined ? 'Write an absolute path' : write(home + path.slice(1))
    return `only a shell replaces ~ by the home directory. ${advice}`
  }
  const match = unreplacedIn(path)
  if (match === undefined) return undefined
  const advice = match.replaced === undefined ? '' : `. ${write(match.replaced)}`
  return `nothing replaces ${match.reference} here${advice}`
}

/** A container may run as a uid that has neither an entry in /etc/passwd nor HOME. */
function homeIfAny(): string | undefined {
  try {
    return homedir()
  } catch {
    return undefined
  }
}

interface Unreplaced {
  /** The first reference, without its default, which may be a secret. */
  readonly reference: string
  /** Whether the text is nothing but that reference. */
  readonly isWhole: boolean
  /** The text with the values of this process; undefined if one of the variables is not set. */
  readonly replaced: string | undefined
}

/** Undefined if the text has no reference to a variable. */
export function unreplacedIn(text: string): Unreplaced | undefined {
  const [first] = text.matchAll(REFERENCE)
  if (first === undefined) return undefined
  let isComplete = true
  const replaced = text.replaceAll(REFERENCE, (_, ...names: (string | undefined)[]) => {
    const value = process.env[names.slice(0, 4).find((name) => name !== undefined)!]
    isComplete &&= value !== undefined && value !== ''
    return value ?? ''
  })
  const reference = first[0].replace(/^(\$\{\w+:?[-?+=]).+/, '$1...}')
  return { reference, isWhole: first[0] === text, replaced: isComplete ? replaced : undefined }
}
