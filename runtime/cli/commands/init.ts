/**
 * The command `concord init`, which saves a new user from writing a config by hand. It writes a small config file into
 * the working directory, and prints the next steps. With `--template`, it copies files for a deployment instead. It
 * never overwrites a file.
 *
 * The config turns on the plugins that `--plugins` names. There may also be a data directory already, for example from
 * an application that has called `open()` without a config file. The data in that directory may need certain plugins
 * (see data-plugins.ts). So the config also turns those plugins on, if they are built in.
 */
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

/** Formats one entry of `plugins`, such as `auth: true` or `'audit-log': false`. */
const entry = (name: string, isOn: boolean): string => `${name.includes('-') ? `'${name}'` : name}: ${isOn}`

/** Returns the text of a config file that turns these plugins on. */
function configWith(plugins: readonly string[]): string {
  const lines = plugins.map((name) => `    ${entry(name, true)},\n`).join('')
  const on = `  // \`true\`, or the options of the plugin.\n  plugins: {\n${lines}  },\n\n`
  // The config's section `test` keeps the data in memory. So it must turn off the plugins that keep files in the data
  // directory, because they do not start without one.
  const off = plugins.filter((name) => name in PLUGIN_DIRECTORIES).map((name) => entry(name, false))
  return `// All options with their values: \`npx --no-install concord-kv config print\`. One of them: \`npx --no-install concord-kv config explain storage.fsync\`.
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
  const configFile = await locateConfig(cwd)
  if (configFile !== undefined)
    throw new CliError('ALREADY_THERE', `${configFile} exists already; it was not changed`)
  const chosen = pluginsIn(names)
  const data = await pluginsForData(resolve(cwd, process.env['CONCORD_DATA_DIR'] || 'data'))
  const plugins = [...new Set([...chosen, ...data.plugins])]
  // The existing data needs the plugin `auth` if it contains access tokens.
  const hasTokens = data.plugins.includes('auth')
  // Load the plugins' definitions, to learn below which npm packages they need.
  const config = await resolveConfig(
    { plugins: Object.fromEntries(plugins.map((name) => [name, true])) },
    { builtins },
  )
  // The config is an ES module. Unless package.json has `"type": "module"`, Node.js would load a .ts file as CommonJS,
  // or would have to guess its type. A .mts file is always an ES module.
  const file = join(cwd, (await isModule(cwd)) ? 'concord.config.ts' : 'concord.config.mts')
  await writeFile(file, configWith(plugins), { flag: 'wx' })
  await syncCreated(cwd, [basename(file)], fs)
  const ignored = await readFile(join(cwd, '.gitignore'), 'utf8').catch(() => '')
  const ignores = /^\/?data\/?$/m.test(ignored)
  // Look for the packages from the new config file, not from this module. npx may be running this command from its own
  // cache, and the project cannot import the packages there.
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
      'Start the node:            npx --no-install concord-kv start',
      plugins.includes('auth') && !hasTokens
        ? 'Then, in another terminal: npx --no-install concord-kv token create --bootstrap'
        : `Then, in another terminal: npx --no-install concord-kv put hello world${hasTokens ? ' --token-file FILE' : ''}`,
      "In your application:       import { open } from 'concord-kv'; const db = await open()",
    ].join('\n'),
  )
}

/**
 * Parses the value of `--plugins` into a list of names.
 *
 * @throws `USAGE` - a name is not that of a built-in plugin.
 */
function pluginsIn(text: string | undefined): string[] {
  if (text === undefined) return []
  const builtinNames = Object.keys(builtins)
  const names = text.split(/[\s,]+/).filter((name) => name !== '')
  // An empty list is refused too, and is reported as the unknown name "".
  const unknown =
    names.length === 0 ? '' : names.find((name) => name !== 'all' && !builtinNames.includes(name))
  if (unknown === undefined) return names.includes('all') ? builtinNames : [...new Set(names)]
  const message = `--plugins: found ${JSON.stringify(unknown)}, expected all, or some of ${builtinNames.join(', ')}.`
  throw new CliError('USAGE', message + didYouMean(unknown, builtinNames))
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

/** The files from which a container image is built. */
const IMAGE = ['Dockerfile', 'concord.config.yaml']

/** The files of each template. The first file in each list begins with instructions for the user. */
const FILES = {
  compose: ['compose.yaml', ...IMAGE, 'prometheus/alerts.yml', 'prometheus/recording.yml'],
  k8s: ['kubernetes.yaml', ...IMAGE],
  systemd: ['concord.service', 'concord.config.yaml', 'concord.env', 'concord.cron'],
} as const

type Template = keyof typeof FILES

/**
 * Runs `concord init --template NAME`. It copies the template's files from docs/deploy in Concord's package.
 *
 * The copies go into the subdirectory `deploy`. Each template has a config file, which would otherwise end up beside
 * the application's own config file.
 */
async function writeTemplate(cli: Cli, template: Template): Promise<void> {
  const from = join(packageRoot(), 'docs/deploy')
  const to = join(process.cwd(), 'deploy')
  const created = FILES[template].map((name) => join(to, name))
  const existingPath = created.find((path) => existsSync(path))
  if (existingPath !== undefined)
    throw new CliError('ALREADY_THERE', `${existingPath} exists already; nothing was written`)
  for (const name of FILES[template]) {
    await mkdir(dirname(join(to, name)), { recursive: true })
    await copyFile(join(from, name), join(to, name), constants.COPYFILE_EXCL)
  }
  const files = FILES[template].map((name) => `deploy/${name}`)
  await syncCreated(process.cwd(), files, fs)
  cli.show({ created }, () => files.map((file) => `wrote ${file}`).join('\n'))
  cli.hint(`The first lines of deploy/${FILES[template][0]} say what to do next`)
}
