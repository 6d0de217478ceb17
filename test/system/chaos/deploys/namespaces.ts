/**
 * Starts a run of deploys (run.ts) in namespaces of its own. Its network has no route to the outside, and it is process 1
 * of its processes, so the kernel ends all of them with it. It ends when it loses its parent.
 */
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { constants } from 'node:os'
import { join, resolve } from 'node:path'
import type { Plan } from './scenario.ts'

const THIS_VERSION = join(import.meta.dirname, '../../../..')
const UNSHARE = [
  ...(process.getuid?.() === 0 ? [] : ['--map-root-user']),
  '--net',
  '--mount',
  '--pid',
  '--fork',
  '--kill-child',
  '--mount-proc',
]

/** Resolves with the exit code. */
export async function runDeploys(options: Omit<Plan, 'version'>): Promise<number> {
  const plan: Plan = { ...options, version: THIS_VERSION, from: options.from && resolve(options.from) }
  const obstacle = findObstacle(plan)
  if (obstacle !== undefined) {
    console.error(`deploys cannot run here: ${obstacle}`)
    return 2
  }
  const command = [...UNSHARE, process.execPath, join(import.meta.dirname, 'run.ts'), JSON.stringify(plan)]
  // Detached, so that Ctrl-C reaches only this process, and the run removes its files.
  const child = spawn('unshare', command, { stdio: ['ignore', 'inherit', 'inherit', 'ipc'], detached: true })
  let interrupted: number | undefined
  for (const signal of ['SIGHUP', 'SIGINT', 'SIGTERM'] as const) {
    process.on(signal, () => {
      interrupted = 128 + constants.signals[signal]
      if (child.connected) child.disconnect()
    })
  }
  const [code] = (await once(child, 'exit')) as [number | null]
  return interrupted ?? code ?? 1
}

function findObstacle({ version, from = version }: Plan): string | undefined {
  const unbuilt = [version, from].find((root) => !existsSync(join(root, 'dist/runtime/index.js')))
  if (unbuilt !== undefined) return `${unbuilt} is not built; run \`npm run build\` there`
  const trial = 'ip link add name trial type bridge && ip link add type veth && nsenter -V && hostname'
  const { status, stderr, error } = spawnSync('unshare', [...UNSHARE, 'sh', '-c', trial], {
    encoding: 'utf8',
  })
  if (status === 0) return undefined
  const needs = 'Linux with unshare, nsenter, ip and hostname, and the right to create namespaces'
  return `it needs ${needs} (in Docker: --cap-add SYS_ADMIN --cap-add NET_ADMIN): ${error?.message ?? stderr.trim()}`
}
