/** Tells the user which store a destructive verb is about to change. */
import type { Cli } from './cli.ts'
import { storeName } from './connection.ts'

/**
 * Asks the question with the name of the store. Under `--yes`, it only prints that name.
 *
 * @param target what is changed, unless that is the selected store.
 * @throws `NOT_CONFIRMED`
 */
export async function confirmChange(cli: Cli, question: string, target?: string): Promise<void> {
  if (cli.yes) return announceChange(cli, target)
  await cli.confirm(`${target ?? (await storeName(cli))}: ${question}`)
}

export async function announceChange(cli: Cli, target?: string): Promise<void> {
  cli.hint(`Acting on ${target ?? (await storeName(cli))}`)
}
