/** `concord init`: a config to start from. Never overwrites a file. */
import { constants, existsSync } from 'node:fs'
import { copyFile, mkdir, readFile, writeFile } from 'node:fs/promises'
import { findPackageJSON } from 'node:module'
import { basename, dirname, join } from 'node:path'
import { locateConfig } from '../../config/load/locate.ts'
import type { Cli } from '../cli.ts'
import { CliError } from '../failure.ts'
import { installCommand } from '../install-command.ts'

const CONFIG = `// All options with their values: \`npx concord-kv config print\`. One of them: \`npx concord-kv config explain storage.fsync\`.
import type { Config } from 'concord-kv'

export default {
  // The name of this node. It belongs to the data directory: once the directory is made, keep it.
  node: { id: process.env['CONCORD_NODE_ID'] ?? 'n1' },

  // Relative to this file. A write is on disk before it is answered.
  storage: { dir: './data', fsync: 'always' },

  // Laid over the rest by NODE_ENV, or --env.
  env: {
    production: { log: { format: 'json' } },
    test: { storage: 'memory' },
  },
} satisfies Config
`

export async function init(cli: Cli, { template }: { readonly template?: Template }): Promise<void> {
  if (template !== undefined) return writeTemplate(cli, template)
  const cwd = process.cwd()
  const found = await locateConfig(cwd)
  if (found !== undefined) throw new CliError('ALREADY_THERE', `${found} exists already; it was not changed`)
  // In a package of another type Node.js loads a .ts file as CommonJS, or has to guess.
  const file = join(cwd, (await isModule(cwd)) ? 'concord.config.ts' : 'concord.config.mts')
  await writeFile(file, CONFIG, { flag: 'wx' })
  const ignored = await readFile(join(cwd, '.gitignore'), 'utf8').catch(() => '')
  const ignores = /^\/?data\/?$/m.test(ignored)
  cli.show({ created: file }, () => `wrote ${basename(file)}`)
  const install = installCommand(cwd)
  cli.hint(
    [
      ...(ignores ? [] : ['Keep the data out of git:  echo /data >> .gitignore']),
      ...(install === undefined ? [] : [`Install the package:       ${install}`]),
      'Start the node:            npx concord-kv start',
      'Then, in another terminal: npx concord-kv put hello world',
      "In your application:       import { open } from 'concord-kv'; const db = await open()",
    ].join('\n'),
  )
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
  const from = join(dirname(findPackageJSON(import.meta.url)!), 'docs/deploy')
  const to = join(process.cwd(), 'deploy')
  const created = FILES[template].map((name) => join(to, name))
  const found = created.find((path) => existsSync(path))
  if (found !== undefined) throw new CliError('ALREADY_THERE', `${found} exists already; nothing was written`)
  for (const name of FILES[template]) {
    await mkdir(dirname(join(to, name)), { recursive: true })
    await copyFile(join(from, name), join(to, name), constants.COPYFILE_EXCL)
  }
  cli.show({ created }, () => FILES[template].map((name) => `wrote deploy/${name}`).join('\n'))
  cli.hint(`The first lines of deploy/${FILES[template][0]} say what to do next`)
}
