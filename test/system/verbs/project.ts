/** A user's directory, with a config and a store of thousands of keys, in which one verb runs as a process of its own. */
import assert from 'node:assert/strict'
import { cpSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import type { Concord, Config, Store } from '../../../runtime/index.ts'
import { type Ran, type Running, launch } from '../../support/cli/command.ts'
import { fileNode } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import type { Check } from './check.ts'
import { type Pair, USERS } from './data.ts'

export const CONFIG_FILE = 'concord.config.json'

/** Parsed output of the command. The assertions check its shape. */
export type Printed = ReturnType<typeof JSON.parse>

/** Leaves out an incomplete last line. */
const recordsIn = (text: string): Printed[] =>
  text
    .split('\n')
    .slice(0, -1)
    .map((line) => JSON.parse(line))

export class Project {
  readonly t: TestContext
  readonly dir: string
  /** Variables for the command. */
  readonly env: Record<string, string> = {}
  /** The keys that the store must have after the check, in order. A check whose verb changes keys sets this. */
  expected: readonly Pair[] = USERS
  /** Whether the check has started its verb. */
  hasRun = false
  readonly #check: Check
  #db: Concord | undefined

  /** @param template a data directory with `USERS`, which is copied. */
  constructor(t: TestContext, check: Check, dir: string, template: string) {
    this.t = t
    this.dir = dir
    this.#check = check
    cpSync(template, this.path('data'), { recursive: true })
    this.writeConfig()
  }

  path(...names: string[]): string {
    return join(this.dir, ...names)
  }

  read(name: string): string {
    return readFileSync(this.path(name), 'utf8')
  }

  write(name: string, content: string | Uint8Array): void {
    writeFileSync(this.path(name), content)
  }

  writeConfig(config: Config = {}): void {
    this.write(CONFIG_FILE, JSON.stringify({ plugins: this.#check.plugins, ...config }))
  }

  /** The node on `./data`, in the process of the test. Opens it unless it is running. */
  async node(): Promise<Concord> {
    return (this.#db ??= await fileNode(this.t, this.dir, { plugins: this.#check.plugins }))
  }

  /** The node, with the token of the command. */
  async store(): Promise<Store> {
    return (await this.node()).with({ token: this.env['CONCORD_TOKEN'] })
  }

  async stopNode(): Promise<void> {
    await this.#db?.close()
    this.#db = undefined
  }

  /** Starts the verb with these arguments, after it has opened or closed the node as the check says. */
  async start(...args: string[]): Promise<Running> {
    await (this.#check.node === 'running' ? this.node() : this.stopNode())
    this.hasRun = true
    return launch(this.t, [...this.#check.verb.split(' '), ...args], { cwd: this.dir, env: this.env })
  }

  /** Runs the verb, which must exit with `code`. */
  async exitsWith(code: number, ...args: string[]): Promise<Ran> {
    const ran = await (await this.start(...args)).ended
    assert.equal(
      ran.code,
      code,
      `exit code ${ran.code}, expected ${code}\n${ran.stderr}${ran.stdout.slice(0, 2000)}`,
    )
    return ran
  }

  /** Runs the verb, which must succeed, and returns its stdout. */
  async run(...args: string[]): Promise<string> {
    return (await this.exitsWith(0, ...args)).stdout
  }

  /** Like `run`, for one JSON document. */
  async json(...args: string[]): Promise<Printed> {
    const stdout = await this.run(...args)
    assert.notEqual(stdout, '', 'exit code 0 without a result')
    return JSON.parse(stdout)
  }

  /** Like `run`, for one record per line. */
  async records(...args: string[]): Promise<Printed[]> {
    return recordsIn(await this.run(...args))
  }

  /** Starts a verb that runs until it is stopped. `recordsUntil` waits for a line with `text`, and returns all records so far. */
  async follow(...args: string[]): Promise<{ recordsUntil(text: string): Promise<Printed[]> }> {
    const running = await this.start(...args)
    return {
      async recordsUntil(text) {
        await until(`the command prints ${text}`, () => {
          assert.equal(running.child.exitCode, null, `the command has ended\n${running.stderr()}`)
          return running.stdout().endsWith('\n') && running.stdout().includes(text)
        })
        return recordsIn(running.stdout())
      },
    }
  }
}
