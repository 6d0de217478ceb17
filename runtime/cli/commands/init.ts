/** `concord init`: a config to start from. Never overwrites a file. */
import fs, { constants, existsSync } from 'node:fs'
import { copyFile, mkdir, readFile, writeFile } from 'node:fs/promises'
import { basename, dirname, join, resolve } from 'node:path'
import { syncCreated } from '../../../engine/helpers/durable-files.ts'
import { didYouMean } from '../../../core/base/hints.ts'
import { builtins } from '../../../plugins/index.ts'
import { resolveConfig } from '../../config/index.ts'
import { locateConfig } from '../../config/load/locate.ts'
import { specifiersOf, unmetPackages } from '../../config/packages/unmet.ts'
import { PLUGIN_DIRECTORIES } from '../../storage/file/layout.ts'
import type { Cli } from '../cli.ts'
import { CliError } from '../failure.ts'
import { installCommand } from '../install-command.ts'
import { packageRoot } from '../package-root.ts'
import { pluginsForData } from './data-plugins.ts'

const entry = (name: string, isOn: boolean): string => `${name.includes('-') ? `'${name}'` : name}: ${isOn}`

function configWith(plugins: readonly string[]): string {
  const lines = plugins.map((name) => `    ${entry(name, true)},\n`).join('')
  const on = `  // \`true\`, or the options of the plugin.\n  plugins: {\n${lines}  },\n\n`
  // These plugins do not start without a data directory.
  const off = plugins.filter((name) => name in PLUGIN_DIRECTORIES).map((name) => entry(name, false))
  return `// All options with their values: \`npx concord-kv config print\`. One of them: \`npx concord-kv config explain storage.fsync\`.
import type { Config } from 'concord-kv'

export default {
  // The name of this node. It belongs to the data directory: once the directory is made, keep it.
  node: { id: process.env['CONCORD_NODE_ID'] ?? 'n1' },

  // Relative to this file. A write is on disk before it is answered.
  storage: { dir: './data', fsync: 'always' },

${plugins.length === 0 ? '' : on}  // Laid over the rest by NODE_ENV, or --env.
  env: {
    production: { log: { format: 'json' } },
    test: { storage: 'memory'${off.length === 0 ? '' : `, plugins: { ${off.join(', ')} }`} },
  },
} satisfies Config
`
}

interface InitFlags {
  readonly template?: Template
  /** Names of built-in plugins, separated by commas, or `all`. */
  readonly plugins?: string
}

export async function init(cli: Cli, { template, plugins: names }: InitFlags): Promise<void> {
  if (template !== undefined) return writeTemplate(cli, template)
  const cwd = process.cwd()
  const found = await locateConfig(cwd)
  if (found !== undefined) throw new CliError('ALREADY_THERE', `${found} exists already; it was not changed`)
  const chosen = pluginsIn(names)
  const data = await pluginsForData(resolve(cwd, process.env['CONCORD_DATA_DIR'] || 'data'))
  const plugins = [...new Set([...chosen, ...data.plugins])]
  const hasTokens = data.plugins.includes('auth')
  const config = await resolveConfig(
    { plugins: Object.fromEntries(plugins.map((name) => [name, true])) },
    { builtins },
  )
  // In a package of another type Node.js loads a .ts file as CommonJS, or has to guess.
  const file = join(cwd, (await isModule(cwd)) ? 'concord.config.ts' : 'concord.config.mts')
  await writeFile(file, configWith(plugins), { flag: 'wx' })
  await syncCreated(cwd, [basename(file)], fs)
  const ignored = await readFile(join(cwd, '.gitignore'), 'utf8').catch(() => '')
  const ignores = /^\/?data\/?$/m.test(ignored)
  // This command may be a copy of npx, whose packages the project does not have.
  const packages = specifiersOf(unmetPackages(config, file))
  const install = installCommand(cwd, undefined, packages)
  cli.show(
    { created: file, ...(names !== undefined && { install: install ?? null }) },
    () => `wrote ${basename(file)}`,
  )
  cli.hint(
    [
      ...data.notes,
      ...(ignores ? [] : ['Keep the data out of git:  echo /data >> .gitignore']),
      ...(install === undefined ? [] : [`Install what it needs:     ${install}`]),
      'Start the node:            npx concord-kv start',
      plugins.includes('auth') && !hasTokens
        ? 'Then, in another terminal: npx concord-kv token create --bootstrap'
        : `Then, in another terminal: npx concord-kv put hello world${hasTokens ? ' --token-file FILE' : ''}`,
      "In your application:       import { open } from 'concord-kv'; const db = await open()",
    ].join('\n'),
  )
}

/** @throws `USAGE` - a name is not that of a built-in plugin. */
function pluginsIn(text: string | undefined): string[] {
  if (text === undefined) return []
  const known = Object.keys(builtins)
  const given = text.split(/[\s,]+/).filter((name) => name !== '')
  const unknown = given.length === 0 ? '' : given.find((name) => name !== 'all' && !known.includes(name))
  if (unknown === undefined) return given.includes('all') ? known : [...new Set(given)]
  const message = `--plugins: found ${JSON.stringify(unknown)}, expected all, or some of ${known.join(', ')}.`
  throw new CliError('USAGE', message + didYouMean(unknown, known))
}

/** Whether the nearest package.json declares ES modules. */
async function isModule(dir: string): Promise<boolean> {
  const manifest = await readFile(join(dir, 'package.json'), 'utf8').catch(() => undefined)
  if (manifest === undefined) return dirname(dir) !== dir && isModule(dirname(dir))
  try {
    return (JSON.parse(manifest) as { readonly type?: unknown }).type === 'module'
  } catch {
    return false
  }
}

const IMAGE = ['Dockerfile', 'concord.config.yaml']

/** The first file of each template begins with instructions. */
const FILES = {
  compose: ['compose.yaml', ...IMAGE, 'prometheus/alerts.yml', 'prometheus/recording.yml'],
  k8s: ['kubernetes.yaml', ...IMAGE],
  systemd: ['concord.service', 'concord.config.yaml', 'concord.env', 'concord.cron'],
} as const

type Template = keyof typeof FILES

/**
 * `concord init --template NAME`: copies the deployment files of the package, with which its tests start nodes too.
 * Writes into the directory `deploy`, so that an application's own config stays the only one beside it.
 */
async function writeTemplate(cli: Cli, template: Template): Promise<void> {
  const from = join(packageRoot(), 'docs/deploy')
  const to = join(process.cwd(), 'deploy')
  const created = FILES[template].map((name) => join(to, name))
  const found = created.find((path) => existsSync(path))
  if (found !== undefined) throw new CliError('ALREADY_THERE', `${found} exists already; nothing was written`)
  for (const name of FILES[template]) {
    await mkdir(dirname(join(to, name)), { recursive: true })
    await copyFile(join(from, name), join(to, name), constants.COPYFILE_EXCL)
  }
  const files = FILES[template].map((name) => `deploy/${name}`)
  await syncCreated(process.cwd(), files, fs)
  cli.show({ created }, () => files.map((file) => `wrote ${file}`).join('\n'))
  cli.hint(`The first lines of deploy/${FILES[template][0]} say what to do next`)
}
