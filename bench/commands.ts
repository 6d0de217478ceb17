/** A child process that runs the commands of its parent, one at a time. Arguments and results pass as JSON. */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { killWith } from './servers.ts'

type Commands = Readonly<Record<string, (argument: never) => Promise<unknown>>>

export interface Child<C extends Commands> {
  readonly pid: number
  run<Name extends keyof C>(name: Name, ...args: Parameters<C[Name]>): ReturnType<C[Name]>
}

/** Resolves when `file` has called `serveCommands`. The process is killed with the stack. */
export async function startChild<C extends Commands>(
  stack: AsyncDisposableStack,
  file: URL,
  args: readonly string[] = [],
): Promise<Child<C>> {
  const child = fork(file, args)
  killWith(stack, child)
  const ended = once(child, 'exit').then(([code, signal]) => {
    throw new Error(`${file.pathname} ended with ${signal ?? code}`)
  })
  const answer = async (): Promise<unknown> => (await Promise.race([once(child, 'message'), ended]))[0]
  await answer()
  return {
    pid: child.pid!,
    run(...command) {
      child.send(command)
      return answer() as never
    },
  }
}

/** The child's side. A command that fails ends the process. */
export function serveCommands(commands: Commands): void {
  process.on('disconnect', () => process.exit())
  process.on('message', ([name, argument]: [string, never]) => {
    commands[name]!(argument).then((result) => process.send!(result ?? null), fail)
  })
  process.send!(null)
}

export function fail(error: unknown): void {
  console.error(error)
  process.exit(1)
}
