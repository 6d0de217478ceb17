/** `concord init --template NAME`: copies the deployment files of the package, with which its tests start nodes too. */
import { constants, existsSync } from 'node:fs'
import { copyFile, mkdir } from 'node:fs/promises'
import { findPackageJSON } from 'node:module'
import { dirname, join } from 'node:path'
import type { Cli } from '../cli.ts'
import { CliError } from '../failure.ts'

const IMAGE = ['Dockerfile', 'concord.config.yaml']

/** The first file of each template begins with instructions. */
const FILES = {
  compose: ['compose.yaml', ...IMAGE, 'prometheus/alerts.yml', 'prometheus/recording.yml'],
  k8s: ['kubernetes.yaml', ...IMAGE],
  systemd: ['concord.service', 'concord.config.yaml', 'concord.env', 'concord.cron'],
} as const

export type Template = keyof typeof FILES

/** Writes into the directory `deploy`, so that an application's own config stays the only one beside it. */
export async function writeTemplate(cli: Cli, template: Template): Promise<void> {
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
