/**
 * Starts a command on Windows, where `npm` and the commands of packages are batch files, which only cmd.exe runs.
 *
 * cross-spawn is not used: it escapes for one reading by cmd.exe, but `npm.cmd` has its arguments read again, and then an
 * argument such as `"&calc` runs a program.
 */
import { spawnSync } from 'node:child_process'
import { statSync } from 'node:fs'
import { extname, join, resolve } from 'node:path'

/** What `spawn` takes. */
export interface Launch {
  readonly file: string
  readonly args: readonly string[]
  readonly windowsVerbatimArguments?: boolean
}

const EXTENSIONS = ['.com', '.exe', '.bat', '.cmd']
const BATCH = /\.(?:bat|cmd)$/i

const systemProgram = (name: string): string =>
  join(process.env['SystemRoot'] ?? 'C:\\Windows', 'System32', name)

/**
 * Finds the program as cmd.exe does.
 *
 * @throws an error with the code `ENOENT` if there is none, and one without a code if a batch file cannot get an argument.
 */
export function launchOf([name = '', ...args]: readonly string[], env: NodeJS.ProcessEnv): Launch {
  const file = findProgram(name, env)
  if (file === undefined) throw Object.assign(new Error('program not found'), { code: 'ENOENT' })
  return BATCH.test(file) ? throughCmd([file, ...args]) : { file, args }
}

function findProgram(name: string, env: NodeJS.ProcessEnv): string | undefined {
  const [, path = ''] = Object.entries(env).findLast(([key]) => key.toUpperCase() === 'PATH') ?? []
  const here = process.env['NoDefaultCurrentDirectoryInExePath'] === undefined ? ['.'] : []
  const folders = /[\\/:]/.test(name)
    ? ['.']
    : [...here, ...path.replaceAll('"', '').split(';').filter(Boolean)]
  // Beside `npm.cmd` is `npm`, a script for POSIX shells.
  const names = [...(extname(name) === '' ? [] : [name]), ...EXTENSIONS.map((extension) => name + extension)]
  return folders.flatMap((folder) => names.map((fileName) => resolve(folder, fileName))).find(isFile)
}

function isFile(path: string): boolean {
  try {
    return statSync(path).isFile()
  } catch {
    return false
  }
}

/** Has cmd.exe run a command, without its AutoRun commands, and without expanding `!NAME!`. */
export function throughCmd(command: readonly string[]): Launch {
  const args = ['/d', '/e:on', '/v:off', '/s', '/c', `"${command.map(forCmd).join(' ')}"`]
  return { file: systemProgram('cmd.exe'), args, windowsVerbatimArguments: true }
}

/**
 * A doubled quote keeps the whole word within quotes however often cmd.exe reads it, and a program reads it as one quote.
 * Quotes do not protect `%NAME%`, so an empty part of the variable `cd` follows each percent sign.
 */
function forCmd(word: string): string {
  if (/[\r\n]/.test(word)) throw new Error('found a line break in an argument, which a batch file cannot get')
  if (/^[\w./:@+\\-]+$/.test(word)) return word
  const escaped = word.replace(/(\\*)("|$)/g, '$1$1$2$2').replaceAll('%', '%%cd:~,%')
  return `"${escaped}"`
}

/** Ends a running process and its descendants at once: Windows has no signal that asks them to end. */
export function killTree(pid: number): void {
  const args = ['/pid', String(pid), '/t', '/f']
  spawnSync(systemProgram('taskkill.exe'), args, { stdio: 'ignore', windowsHide: true })
}
