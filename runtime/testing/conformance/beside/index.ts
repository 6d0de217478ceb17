/** Runs a plugin beside all built-in ones: on a node, through a client of it, and on three simulated nodes. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { messageOf } from '../../../../core/errors.ts'
import type { BuiltinPlugins } from '../../../../engine/plugin.ts'
import { type Config, type ResolvedConfig, resolveConfig } from '../../../config/index.ts'
import { reasonsOf, unmetPackages } from '../../../config/packages/unmet.ts'
import type { Concord } from '../../../lifecycle/embedded-node.ts'
import { openResolved } from '../../../lifecycle/open.ts'
import type { Findings, Skipped } from '../findings.ts'
import { type LifecycleTest, builtinsWith, configWith } from '../lifecycle.ts'
import type { Step } from '../usage.ts'
import { Checks, TIMEOUT_MS, shown } from './checks.ts'
import { runOnNode } from './one-node.ts'
import { BUILTINS } from './probes.ts'
import { recordTaps } from './taps.ts'
import { runOnThreeNodes } from './three-nodes.ts'

export async function runBesideBuiltins(
  life: LifecycleTest,
  steps: readonly Step[],
  findings: Findings,
): Promise<{ skipped: Skipped[]; hasReadTap: boolean }> {
  const { recorded, taps } = recordTaps(life.definition)
  const skipped: Skipped[] = []
  const checks = new Checks(recorded.name, taps, findings, (each) => skipped.push(each))
  const dir = await mkdtemp(join(tmpdir(), 'concord-conformance-'))
  try {
    const configs = new Configs(configWith(life, recorded), builtinsWith(life, recorded), dir)
    const names = await usableBuiltins(configs, checks)
    const node = await openBeside(configs, names, checks)
    if (node !== undefined) {
      const run = { node, dir: configs.dataDir, builtins: configs.builtins, names, steps, checks }
      const isSound = await runOnNode(run, recorded.everyMember === true)
      const portable = names.filter((name) => BUILTINS[name]!.isPortable)
      if (isSound) await runOnThreeNodes(configs.beside(portable), configs.builtins, portable, steps, checks)
    }
  } finally {
    await rm(dir, { recursive: true, force: true })
  }
  const [key] = taps.transformed
  if (key !== undefined && recorded.everyMember !== true) {
    const why = 'a member without it would serve stored values, and store values as they are'
    findings.add(
      'every-member',
      `${recorded.name} transforms ${shown(key)}, and lacks everyMember: true: ${why}`,
    )
  }
  return { skipped, hasReadTap: taps.hasReadTap }
}

/** The test's config, with further built-in plugins. */
class Configs {
  readonly own: Config
  readonly builtins: BuiltinPlugins
  readonly #dir: string

  constructor(own: Config, builtins: BuiltinPlugins, dir: string) {
    this.own = own
    this.builtins = builtins
    this.#dir = dir
  }

  get dataDir(): string {
    return join(this.#dir, 'data')
  }

  beside(names: readonly string[]): Config {
    const plugins: Record<string, unknown> = { ...this.own.plugins }
    for (const [name, { options }] of Object.entries(BUILTINS)) {
      if (names.includes(name) || plugins[name]) plugins[name] = options?.(this.#dir) ?? plugins[name] ?? true
    }
    return { ...this.own, plugins, timeoutMs: TIMEOUT_MS }
  }

  resolve(names: readonly string[], isOnDisk = false): Promise<ResolvedConfig> {
    const storage = isOnDisk ? { dir: this.dataDir, fsync: 'never' as const } : 'memory'
    return resolveConfig({ ...this.beside(names), storage }, { builtins: this.builtins })
  }
}

/** The built-in plugins that the test's config does not turn off, and whose packages are installed. */
async function usableBuiltins(configs: Configs, checks: Checks): Promise<string[]> {
  const own: Record<string, unknown> = { ...configs.own.plugins }
  const names: string[] = []
  for (const name of Object.keys(BUILTINS)) {
    const reason = own[name] === false ? 'the config turns it off' : await obstacleOf(configs, name)
    if (reason === undefined) names.push(name)
    else checks.skip({ check: `beside ${name}`, reason })
  }
  return names
}

async function obstacleOf(configs: Configs, name: string): Promise<string | undefined> {
  // The error appears again when the node is opened.
  const config = await configs.resolve([name]).catch(() => undefined)
  if (config === undefined) return undefined
  const off = config.definitions[name]?.enables?.find((other) => config.definitions[other] === undefined)
  if (off !== undefined) return `the config turns ${off} off`
  const definitions = Object.entries(config.definitions).filter(([each]) => !config.use.includes(each))
  const unmet = unmetPackages({ ...config, definitions: Object.fromEntries(definitions) })
  return reasonsOf(unmet.filter(({ optional }) => optional !== true))[0]
}

/** If the node does not start, finds the built-in plugins beside which it does not. */
async function openBeside(
  configs: Configs,
  names: readonly string[],
  checks: Checks,
): Promise<Concord | undefined> {
  const report = (other: string, error: unknown): void =>
    checks.findings.add(
      'beside',
      `${checks.plugin} beside ${other}: the node does not start: ${messageOf(error)}`,
    )
  try {
    return await openResolved(await configs.resolve(names, true))
  } catch (ofAll) {
    const failures = new Set<string>()
    for (const name of names) {
      try {
        await (await openResolved(await configs.resolve([name]), { openEndpoint: undefined })).close()
      } catch (error) {
        // A plugin that enables the one at fault fails alike.
        if (!failures.has(messageOf(error))) report(name, error)
        failures.add(messageOf(error))
      }
    }
    if (failures.size === 0) report('all built-in plugins', ofAll)
    return undefined
  }
}
