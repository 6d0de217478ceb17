/**
 * `concord config`: lets a user check a config before a node is started with it. No subcommand needs a running node.
 *
 * - `validate` reports the problems of the config.
 * - `print` shows the config as a node would use it.
 * - `explain` shows the value of one option, and where that value comes from.
 * - `schema` prints the JSON Schema of the config file.
 *
 * A config file can have a section for each "mode", such as `env.production`, which overrides the common options. One
 * mode is active, and `--env` selects it (`cli.mode`). An option's value thus comes from several "layers", among them
 * the default, the file, the mode's section and an environment variable.
 */
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { type ResolvedConfig, checkMayStart, explain, optionPaths, printable } from '../../config/index.ts'
import { withoutAdviceToDrop } from '../../config/validate/missing-values.ts'
import { warningsOfUsualModes } from '../../config/validate/modes.ts'
import { lacksOnlyVariables } from '../../config/validate/problems.ts'
import { inShell } from '../../../core/base/hints.ts'
import { ConcordError } from '../../../core/errors.ts'
import { packageRoot } from '../package-root.ts'
import { readCertificates } from '../../transport/certificates.ts'
import type { Cli } from '../cli.ts'
import { CliError, COMMAND, EXIT } from '../failure.ts'
import { loadConfig } from '../load-config.ts'
import { missingPackages, textOf } from '../missing-packages.ts'
import { facts, inCell } from '../text.ts'

/**
 * Checks the config in the active mode, and then in every other mode that has a section.
 *
 * A config is often validated on another machine than the one on which it runs. So a missing npm package is only a
 * warning. If `--env` names a mode, the other modes may also lack their environment variables and TLS files, which only
 * gives a warning. For example, `--env development` passes without the secrets of production.
 */
export async function validate(cli: Cli): Promise<void> {
  const problems: Problem[] = []
  // The other modes that could not be checked completely, each with its warning.
  const unchecked = new Map<string, string>()
  const check = async (mode: string | undefined): Promise<ResolvedConfig | undefined> => {
    let loaded: ResolvedConfig | undefined
    try {
      const config = await loadConfig(cli, { mode, nameFromDir: cli.data })
      // The variables of this process are meant for the active mode.
      const refusals = config.refusals.filter(({ isOfVariable }) => mode === cli.mode || !isOfVariable)
      checkMayStart({ file: config.file, refusals })
      loaded = config
      return await checkFiles(loaded)
    } catch (error) {
      if (!ConcordError.is(error)) throw error
      const isOther = mode !== undefined && mode !== cli.mode
      // If `loaded` is set, the config itself was valid, and the error is about its TLS files.
      const isOfOtherMachine = isOther && (loaded !== undefined || lacksOnlyVariables(error))
      const message = isOther ? withoutAdviceToDrop(error.message) : error.message
      if (isOfOtherMachine && cli.mode !== undefined)
        unchecked.set(mode, `mode ${mode} cannot be checked completely here: ${message}`)
      else
        problems.push({
          error,
          text: mode === undefined ? message : `mode ${mode}: ${message}`,
          isOfOtherMachine,
        })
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
  const missing = missingPackages(...[config, ...others].filter((modeConfig) => modeConfig !== undefined))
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

/**
 * Checks the files of `cluster.tls`, as a node does when it starts. A certificate that has expired or is not valid yet
 * (`notNow`) only adds a warning to the returned config. Files that the options of plugins name are not read.
 */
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
  /** True if another mode lacks only variables or files, which the machines that run in that mode may have. */
  readonly isOfOtherMachine: boolean
}

/**
 * Builds one error that lists all problems. Its code is the code that all problems share, or else `CHECK_FAILED`. It
 * suggests `--env` if that would turn a problem into a warning. Otherwise it suggests running `config explain` for the
 * first known option that a problem names.
 *
 * @param config undefined if the active mode has failed. Nothing is suggested then, because `explain` needs a config
 *   that loads.
 */
function failed(cli: Cli, problems: readonly Problem[], config: ResolvedConfig | undefined): CliError {
  const [{ error: first }] = problems as [Problem]
  const knownPaths = config === undefined ? [] : optionPaths(config)
  const key = problems.flatMap(({ error }) => pathsOf(error)).find((path) => knownPaths.includes(path))
  const withEnv =
    config !== undefined && problems.some(({ isOfOtherMachine }) => isOfOtherMachine)
      ? `${COMMAND} config validate --env ${inShell(config.mode!)}${cli.targetFlags}, which does not require the variables and files of other modes`
      : undefined
  const explainKey =
    key === undefined ? undefined : `${COMMAND} config explain ${inShell(key)}${cli.targetFlags}`
  return new CliError(
    problems.every(({ error }) => error.code === first.code) ? first.code : 'CHECK_FAILED',
    problems.map(({ text }) => text).join('\n'),
    withEnv ?? explainKey,
    EXIT.checkFailed,
  )
}

/**
 * Returns the paths of the options that an error names. An error also says which section or variable set the value, and
 * that part is removed: both `env.production.node.id` and `CONCORD_NODE_ID (node.id)` become `node.id`.
 */
function pathsOf({ details }: ConcordError): string[] {
  const problems = (details?.['problems'] ?? []) as readonly { readonly path: string }[]
  return problems.map(({ path }) => path.replace(/^env\.[^.]+\./, '').replace(/^\w+ \((.*)\)$/, '$1'))
}

export async function print(cli: Cli): Promise<void> {
  const config = plain(printable(await loadConfig(cli, { nameFromDir: cli.data })))
  if (cli.output === 'table') cli.line(JSON.stringify(config, undefined, 2))
  else cli.json(config)
}

export async function explainOption(cli: Cli, path: string): Promise<void> {
  const explanation = plain(explain(await loadConfig(cli, { nameFromDir: cli.data }), path))
  const shown = (value: unknown): string => (value === undefined ? 'not set' : inCell(value))
  cli.show(explanation, () =>
    facts([
      [
        'option',
        `${explanation.path}  (${explanation.type}${explanation.unit === undefined ? '' : `, ${explanation.unit}`})`,
      ],
      ['in force', `${shown(explanation.value)}  from ${explanation.source}`],
      ['default', shown(explanation.default)],
      ...explanation.layers.map(({ layer, value }) => [`  ${layer}`, shown(value)] as const),
      ['variable', explanation.variable ?? 'none'],
      ['meaning', explanation.description ?? ''],
    ]),
  )
}

/** Copies a document through JSON, which leaves out the fields that are undefined. */
const plain = <T>(document: T): T => JSON.parse(JSON.stringify(document)) as T

export async function schema(cli: Cli): Promise<void> {
  cli.write(await readFile(join(packageRoot(), 'config.schema.json')))
}
