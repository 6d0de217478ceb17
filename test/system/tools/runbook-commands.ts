/** Runs the commands of docs/runbook.md in a shell on the machine of a node. */
import { execFile } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { chmod, writeFile } from 'node:fs/promises'
import { delimiter, join } from 'node:path'
import type { TestContext } from 'node:test'
import { fileURLToPath } from 'node:url'
import { cleanEnvironment } from '../../support/cli/command.ts'
import { temporary } from '../../support/node.ts'
import type { MonitoredNode } from './monitored-cluster.ts'

/** The installed version, because the sources take three times as long to start. */
const bin = fileURLToPath(new URL('../../../dist/runtime/cli/concord.js', import.meta.url))

/** Commands that are not run here, and why. */
const LEFT_OUT = new Map([
  ['concord recover', 'for a cluster that has lost its majority; the page that is linked has its flags'],
  ['concord fsck', 'for a node that has stopped'],
  ['concord start', 'the same'],
  ['concord member promote n4', 'there is no fourth node'],
  ['concord member remove n3', 'the tests after this one need it'],
  ['concord plugin retire NAME', 'removes the state of a plugin'],
  ['concord tls issue n1', 'asks before it replaces the certificate'],
])

function commands(): string[] {
  const page = readFileSync(new URL('../../../docs/runbook.md', import.meta.url), 'utf8')
  const blocks = [...page.matchAll(/^(concord .*?)(?=\s+#|$)/gm)]
  const inline = [...page.matchAll(/`((?:concord|curl) [^`]+)`/g)]
  return [...new Set([...blocks, ...inline].map(([, command]) => command!))]
}

/**
 * Runs all commands, one after another; returns those that failed, with their output.
 *
 * @param backup the name of a backup, for commands that need one. The store must also have the schedule `sweep`.
 */
export async function failedCommands(t: TestContext, node: MonitoredNode, backup: string): Promise<string[]> {
  const dir = await temporary(t)
  const concord = join(dir, 'concord')
  await writeFile(concord, `#!/bin/sh\nexec '${process.execPath}' '${bin}' "$@"\n`)
  await chmod(concord, 0o755)
  const PATH = `${dir}${delimiter}${process.env['PATH']}`
  const env = cleanEnvironment({ ...node.env, PATH, CONCORD_TIMEOUT: '60s' })
  const failed: string[] = []
  for (const command of commands()) {
    // The rescues to a spare volume run in test/system/deploy/procedures.slow.test.ts.
    if (LEFT_OUT.has(command) || command.includes('/mnt/spare/')) continue
    const line = command
      .replace('127.0.0.1:9568', node.target)
      .replace('schedules run NAME', 'schedules run sweep')
      .replace(/\bNAME\b/, backup)
    const said = await new Promise<string | undefined>((resolve) => {
      execFile('/bin/sh', ['-c', line], { cwd: node.cwd, env, timeout: 120_000 }, (error, stdout, stderr) =>
        resolve(error === null ? undefined : `${command}: ${error.code}\n${stdout}${stderr}`),
      )
    })
    if (said !== undefined) failed.push(said)
  }
  return failed
}
