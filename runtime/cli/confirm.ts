/** Tells the user which store a destructive verb is about to change. */
import type { Cli } from './cli.ts'
import { isStoreGuessed, storeName } from './connection.ts'
import { CliError } from './failure.ts'

/** The commands whose user has answered the question of `confirmGuessedStore`, and is not asked about that store again. */
const answered = new WeakSet<Cli>()

/**
 * Guards a verb that replaces or deletes in bulk: only a person may accept a guessed store. `--yes` does not count, because a
 * script that gives it means the store of its config.
 *
 * @throws `USAGE`, `NOT_CONFIRMED`
 */
export async function confirmGuessedStore(cli: Cli, question: string): Promise<void> {
  if (answered.has(cli) || !(await isStoreGuessed(cli))) return
  if (cli.yes || !process.stdin.isTTY || !process.stderr.isTTY) {
    const message = `this verb replaces or deletes in bulk, and without the config, ${await storeName(cli)} is only a guess. Nothing was changed`
    throw new CliError(
      'USAGE',
      message,
      'correct the config or its variables, or name the store with --data DIR',
    )
  }
  await confirmChange(cli, question)
  answered.add(cli)
}

/**
 * Asks the question with the name of the store. Under `--yes`, it only prints that name.
 *
 * @param target what is changed, unless that is the selected store.
 * @throws `NOT_CONFIRMED`
 */
export async function confirmChange(cli: Cli, question: string, target?: string): Promise<void> {
  if (cli.yes) return announceChange(cli, target)
  if (target === undefined && answered.has(cli)) return
  await cli.confirm(`${target ?? (await storeName(cli))}: ${question}`)
}

export async function announceChange(cli: Cli, target?: string): Promise<void> {
  cli.hint(`Acting on ${target ?? (await storeName(cli))}`)
}
