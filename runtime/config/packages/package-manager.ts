/** Which package manager a project uses, and its command that adds packages. */
import { existsSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import type { Environment } from '../load/environment.ts'

const MANAGERS = {
  pnpm: { add: 'pnpm add', files: ['pnpm-lock.yaml', 'pnpm-workspace.yaml'] },
  yarn: { add: 'yarn add', files: ['yarn.lock'] },
  bun: { add: 'bun add', files: ['bun.lock', 'bun.lockb'] },
  npm: { add: 'npm install', files: ['package-lock.json', 'npm-shrinkwrap.json'] },
  // Last, because Deno writes its lockfile also when it only runs the project of another manager.
  deno: { add: 'deno add', files: ['deno.lock'] },
} as const

export type PackageManager = keyof typeof MANAGERS

const NAMES = Object.keys(MANAGERS) as PackageManager[]

/**
 * By the field `packageManager` or the lockfile of the nearest directory that has one; else the manager that started this
 * process; else npm. The files come first, because `npx` is used in projects of every kind.
 */
export function packageManagerOf(dir: string, env: Environment = process.env): PackageManager {
  const projectManager =
    named(declaredIn(dir)) ?? NAMES.find((name) => MANAGERS[name].files.some((file) => exists(dir, file)))
  if (projectManager !== undefined) return projectManager
  return dirname(dir) === dir
    ? (named(env['npm_config_user_agent']) ?? 'npm')
    : packageManagerOf(dirname(dir), env)
}

/** @param packages as words of a shell: `fastify@5`. */
export const addCommand = (manager: PackageManager, packages: readonly string[]): string =>
  [MANAGERS[manager].add, ...packages.map((spec) => (manager === 'deno' ? `npm:${spec}` : spec))].join(' ')

/** The manager in `pnpm@9.1.0` or `pnpm/9.1.0 npm/? node/v24.0.0`. */
const named = (text: unknown): PackageManager | undefined =>
  typeof text === 'string' ? NAMES.find((name) => name === text.split(/[@/]/)[0]) : undefined

function declaredIn(dir: string): unknown {
  try {
    return (JSON.parse(readFileSync(join(dir, 'package.json'), 'utf8')) as { packageManager?: unknown })
      .packageManager
  } catch {
    return undefined
  }
}

/** With a permission model, `existsSync` throws for a directory that may not be read. */
function exists(dir: string, file: string): boolean {
  try {
    return existsSync(join(dir, file))
  } catch {
    return false
  }
}
