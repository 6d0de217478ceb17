/** What the command line says about the packages that a config needs: why, and one command that installs them all. */
import { existsSync } from 'node:fs'
import { dirname, join, sep } from 'node:path'
import { fileURLToPath } from 'node:url'
import { inSequence, inShell } from '../../core/base/hints.ts'
import type { ResolvedConfig } from '../config/index.ts'
import { installedPackage } from '../config/packages/installed.ts'
import { addCommand, packageManagerOf } from '../config/packages/package-manager.ts'
import { reasonsOf, specifiersOf, unmetPackages } from '../config/packages/unmet.ts'
import { installCommand } from './install-command.ts'

export interface MissingPackages {
  /** Whether a node fails to start without them. */
  readonly isRequired: boolean
  readonly reasons: readonly string[]
  /** To be run in the working directory. */
  readonly install: string
}

/** Undefined if nothing is missing. @param configs those of all modes that are to work. */
export function missingPackages(...configs: readonly ResolvedConfig[]): MissingPackages | undefined {
  const unmet = configs.flatMap((config) => unmetPackages(config))
  if (unmet.length === 0) return undefined
  return {
    isRequired: unmet.some(({ optional }) => optional !== true),
    reasons: reasonsOf(
      unmet.map((need) => (need.optional ? { ...need, for: `(optional) ${need.for}` } : need)),
    ),
    install: installBeside(fileURLToPath(import.meta.url), process.cwd(), specifiersOf(unmet)),
  }
}

/** The command has a line of its own, to be copied. */
export const textOf = ({ reasons, install }: MissingPackages): string =>
  ['packages are missing:', ...reasons.map((reason) => `  ${reason}`), 'Install them:', `  ${install}`].join(
    '\n',
  )

/** The folders in which npx, `pnpm dlx`, `yarn dlx` and bunx keep a package for one run. */
const TEMPORARY = /[\\/](?:_npx|dlx|dlx-\d+|bunx-[^\\/]*)[\\/]/

/**
 * The command that installs packages where the copy of Concord that contains `file` finds them, which is not always the
 * project in `cwd`: /opt/concord, say.
 */
export function installBeside(file: string, cwd: string, packages: readonly string[]): string {
  const here = installedPackage('concord-kv', join(cwd, 'package.json'))?.manifest
  if (here !== undefined && file.startsWith(dirname(here) + sep))
    return addCommand(packageManagerOf(cwd), packages)
  const at = file.indexOf(`${sep}node_modules${sep}`)
  if (at < 0 || TEMPORARY.test(file)) return installCommand(cwd, undefined, packages)!
  const project = file.slice(0, at) || sep
  if (!existsSync(join(project, 'package.json'))) return addCommand('npm', ['--global', ...packages])
  const manager = packageManagerOf(project)
  if (manager === 'npm') return addCommand(manager, ['--prefix', inShell(project), ...packages])
  const add = addCommand(manager, packages)
  // The `cd` of cmd.exe does not change the drive.
  return process.platform === 'win32'
    ? inSequence(`pushd ${inShell(project)}`, add)
    : `(cd ${inShell(project)} && ${add})`
}
