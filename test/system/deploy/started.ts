/** Runs the described nodes as local processes, with other ports and directories and no other change. */
import assert from 'node:assert/strict'
import { mkdir, writeFile } from 'node:fs/promises'
import { basename, join } from 'node:path'
import type { TestContext } from 'node:test'
import { launch, type Running } from '../../support/cli/command.ts'
import { addresses } from '../../support/local-cluster.ts'
import type { Described } from './described.ts'
import { read } from './files.ts'

export interface Started {
  readonly name: string
  readonly running: Running
  readonly cwd: string
  readonly env: Readonly<Record<string, string>>
  /** The local address of this port of the node: `127.0.0.1:15123`. */
  at(port: number): string
}

const PORTS = [4000, 4100, 9568]

/** A machine for each of the nodes, on which `start` starts it. */
export async function machines(
  t: TestContext,
  dir: string,
  nodes: readonly Described[],
): Promise<(name: string, extra?: Readonly<Record<string, string>>) => Promise<Started>> {
  const places = await addresses(nodes.flatMap(({ name }) => PORTS.map((port) => `${name}:${port}`)))
  const members = new Map<string, string>()
  for (const pair of nodes[0]!.env['CONCORD_CLUSTER_MEMBERS']!.split(',')) {
    const [name = '', address = ''] = pair.trim().split('=')
    assert.match(address, /:4100$/)
    members.set(address, places[`${name}:4100`]!)
  }
  for (const { name, env } of nodes.slice(members.size))
    members.set(env['CONCORD_CLUSTER_ADVERTISE']!, places[`${name}:4100`]!)
  return async (name, extra = {}) => {
    const { command, env } = nodes.find((node) => node.name === name)!
    const cwd = join(dir, name)
    await mkdir(join(cwd, 'etc'), { recursive: true })
    const at = (port: number): string => places[`${name}:${port}`]!
    const here = (text: string): string => {
      let local = text
        .replaceAll('/var/lib/concord', join(cwd, 'lib'))
        .replaceAll('/etc/concord', join(cwd, 'etc'))
      for (const [address, place] of members) local = local.replaceAll(address, place)
      for (const port of PORTS) {
        const [host, free] = at(port).split(':')
        local = local
          .replaceAll(`[::]:${port}`, at(port))
          .replaceAll(`host: '::', port: ${port}`, `host: ${host}, port: ${free}`)
      }
      return local
    }
    const config = here(read('concord.config.yaml'))
    assert.doesNotMatch(config, /'\[?::/)
    await mkdir(join(cwd, 'lib'), { recursive: true })
    await writeFile(join(cwd, 'etc/concord.config.yaml'), config)
    const own = Object.fromEntries(Object.entries(env).map(([key, value]) => [key, here(value)]))
    const [program = '', ...args] = command
    assert.equal(basename(program), 'concord')
    // An empty value in `extra` removes the variable.
    const all = Object.fromEntries(Object.entries({ ...own, ...extra }).filter(([key]) => extra[key] !== ''))
    return { name, running: launch(t, args, { cwd, env: all }), cwd, env: all, at }
  }
}
