/** `concord config`: validate, print, explain, schema. None of them needs a running node. */
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { type ResolvedConfig, explain, optionPaths, printable } from '../../config/index.ts'
import { warningsOfUsualModes } from '../../config/validate/modes.ts'
import { lacksOnlyVariables } from '../../config/validate/problems.ts'
import { ConcordError } from '../../../core/errors.ts'
import { packageRoot } from '../package-root.ts'
import { readCertificates } from '../../transport/certificates.ts'
import type { Cli } from '../cli.ts'
import { CliError, COMMAND, EXIT } from '../failure.ts'
import { loadNodeConfig } from '../connection.ts'
import { missingPackages, textOf } from '../missing-packages.ts'
import { facts, inCell } from '../text.ts'

/**
 * Checks the active mode and every mode that has a section. Missing packages are only a warning: a config is often
 * validated on another machine than it runs on. With `--env`, so are the variables and files that only other modes need.
 */
export async function validate(cli: Cli): Promise<void> {
  const problems: Problem[] = []
  const unchecked = new Map<string, string>()
  const check = async (mode: string | undefined): Promise<ResolvedConfig | undefined> => {
    let loaded: ResolvedConfig | undefined
    try {
      loaded = await loadNodeConfig(cli, mode)
      return await checkFiles(loaded)
    } catch (error) {
      if (!ConcordError.is(error)) throw error
      const isOther = mode !== undefined && cli.mode !== undefined && mode !== cli.mode
      if (isOther && (loaded !== undefined || lacksOnlyVariables(error)))
        unchecked.set(mode, `mode ${mode} cannot be checked completely here: ${error.message}`)
      else
        problems.push({ error, text: mode === undefined ? error.message : `mode ${mode}: ${error.message}` })
      return undefined
    }
  }
  const config = await check(cli.mode)
  const modes = config?.modes.filter((mode) => mode !== config.mode) ?? []
  const others: (ResolvedConfig | undefined)[] = []
  for (const mode of modes) others.push(await check(mode))
  if (problems.length > 0) throw failed(cli, problems, config)
  const { file, mode: active, modes: sections } = config!
  const warnings = [...config!.warnings, ...warningsOfUsualModes(active, sections), ...unchecked.values()]
  for (const warning of warnings) cli.hint(`warning: ${warning}`)
  const missing = missingPackages(...[config, ...others].filter((each) => each !== undefined))
  if (missing !== undefined) cli.hint(`warning: ${textOf(missing)}`)
  const checked = [active ?? '', ...modes].filter((mode) => mode !== '' && !unchecked.has(mode))
  cli.show(
    { ok: true, file: file ?? null, modes: checked, warnings, ...(missing && { install: missing.install }) },
    () =>
      file === undefined
        ? 'no config file found; the defaults are valid'
        : `${file} is valid in the ${checked.length === 1 ? 'mode' : 'modes'} ${checked.join(', ')}`,
  )
}

/** Checks the files of `cluster.tls`, as a node does when it starts. Files that plugins name are not read. */
async function checkFiles(config: ResolvedConfig): Promise<ResolvedConfig> {
  const { cluster, node } = config
  if (cluster?.tls === undefined) return config
  const { notNow } = await readCertificates(cluster.tls, node.id)
  return notNow === undefined
    ? config
    : { ...config, warnings: [...config.warnings, `cluster.tls.cert: ${notNow}`] }
}

interface Problem {
  readonly error: ConcordError
  readonly text: string
}

/** Has the code that all problems share, or `CHECK_FAILED`. Suggests `config explain` only for a config that loads. */
function failed(cli: Cli, problems: readonly Problem[], config: ResolvedConfig | undefined): CliError {
  const [{ error: first }] = problems as [Problem]
  const known = config === undefined ? [] : optionPaths(config)
  const key = problems.flatMap(({ error }) => pathsOf(error)).find((path) => known.includes(path))
  return new CliError(
    problems.every(({ error }) => error.code === first.code) ? first.code : 'CHECK_FAILED',
    problems.map(({ text }) => text).join('\n'),
    key === undefined ? undefined : `${COMMAND} config explain ${key}${cli.targetFlags}`,
    EXIT.checkFailed,
  )
}

/** Paths of the options that an error names, without a leading mode section or variable. */
function pathsOf({ details }: ConcordError): string[] {
  const problems = (details?.['problems'] ?? []) as readonly { readonly path: string }[]
  return problems.map(({ path }) => path.replace(/^env\.[^.]+\./, '').replace(/^\w+ \((.*)\)$/, '$1'))
}

export async function print(cli: Cli): Promise<void> {
  const config = plain(printable(await loadNodeConfig(cli)))
  if (cli.output === 'table') cli.line(JSON.stringify(config, undefined, 2))
  else cli.json(config)
}

export async function explainOption(cli: Cli, path: string): Promise<void> {
  const found = plain(explain(await loadNodeConfig(cli), path))
  const shown = (value: unknown): string => (value === undefined ? 'not set' : inCell(value))
  cli.show(found, () =>
    facts([
      ['option', `${found.path}  (${found.type}${found.unit === undefined ? '' : `, ${found.unit}`})`],
      ['in force', `${shown(found.value)}  from ${found.source}`],
      ['default', shown(found.default)],
      ...found.layers.map(({ layer, value }) => [`  ${layer}`, shown(value)] as const),
      ['variable', found.variable ?? 'none'],
      ['meaning', found.description ?? ''],
    ]),
  )
}

/** Leaves out fields that are undefined. */
const plain = <T>(document: T): T => JSON.parse(JSON.stringify(document)) as T

export async function schema(cli: Cli): Promise<void> {
  cli.write(await readFile(join(packageRoot(), 'config.schema.json')))
}
