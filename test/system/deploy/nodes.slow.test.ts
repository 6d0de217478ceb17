// The files of docs/deploy: three nodes with the environment, command and config that they describe.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { readdirSync } from 'node:fs'
import { chmod, mkdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, test, type TestContext } from 'node:test'
import { promisify } from 'node:util'
import { nodeExitCodeOf } from '../../../runtime/cli/failure.ts'
import { ConcordError } from '../../../runtime/index.ts'
import { bin, cleanEnvironment } from '../../support/cli/command.ts'
import { temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import {
  compose,
  composeNodes,
  type Described,
  kubernetesNodes,
  SECRETS,
  statefulSet,
  systemdNodes,
} from './described.ts'
import { documents, instruction, read, settings } from './files.ts'
import { machines, type Started } from './started.ts'

const run = promisify(execFile)
const token = SECRETS['CONCORD_BOOTSTRAP_TOKEN']!

/** Fails when a variable had no effect. */
const assertNoWarnings = ({ running }: Started): void => {
  const warnings = running
    .stderr()
    .split('\n')
    .filter((line) => /has no effect|not a variable/.test(line))
  assert.deepEqual(warnings, [])
}

/**
 * Writes through the first node and reads through the last, with the first token. Retries, since on a busy
 * machine either may lose its leader for a moment.
 */
async function assertServes(nodes: readonly Started[]): Promise<void> {
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' }
  const call = async (node: Started, method: string, body: string | null = null): Promise<unknown> => {
    const response = await fetch(`http://${node.at(4000)}/api/v1/kv/greeting`, { method, headers, body })
    return response.ok ? response.json() : undefined
  }
  await until('a put succeeds', async () => (await call(nodes[0]!, 'PUT', '{"value":"hello"}')) !== undefined)
  let answer: unknown
  await until('a get succeeds', async () => (answer = await call(nodes.at(-1)!, 'GET')) !== undefined)
  assert.deepEqual(answer, { status: 'ok', data: { value: 'hello' } })
}

async function startAll(t: TestContext, described: readonly Described[]): Promise<Started[]> {
  const start = await machines(t, await temporary(t), described)
  const nodes = await Promise.all(described.map(({ name }) => start(name)))
  await Promise.all(nodes.map(({ running }) => running.ready))
  nodes.forEach(assertNoWarnings)
  await assertServes(nodes)
  return nodes
}

/** `concord` as a command of the search path. */
async function commandIn(dir: string): Promise<string> {
  const path = join(dir, 'bin')
  await mkdir(path, { recursive: true })
  await writeFile(join(path, 'concord'), `#!/bin/sh\nexec '${process.execPath}' '${bin}' "$@"\n`)
  await chmod(join(path, 'concord'), 0o755)
  return path
}

// Mostly they wait.
describe('three nodes started as in', { concurrency: true }, () => {
  test('compose.yaml and the Dockerfile', async (t) => {
    const nodes = await startAll(t, composeNodes())
    assert.deepEqual(
      nodes.map(({ name }) => name),
      ['n1', 'n2', 'n3'],
    )
    const [node] = nodes as [Started, ...Started[]]
    const { services, configs } = compose()

    await t.test('both health checks distinguish a node that responds from one that does not', async () => {
      const { healthcheck } = services['n1']!
      const [, ofImage = ''] = /CMD (.*)$/.exec(instruction('HEALTHCHECK')) ?? []
      const checks = [
        healthcheck!.test.slice(1).map((word) => word.replaceAll('$$', '$')),
        JSON.parse(ofImage) as string[],
      ]
      for (const check of checks) {
        const at = (address: string) =>
          check.map((word) => word.replace('127.0.0.1/4000', address.replace(':', '/')))
        const [shell = '', ...args] = at(node.at(4000))
        await until('the health check passes', () =>
          run(shell, args).then(
            () => true,
            () => false,
          ),
        )
        await assert.rejects(
          run(
            shell,
            at(node.at(4000))
              .slice(1)
              .map((word) => word.replace(/\/\w+z /, '/none ')),
          ),
        )
        await assert.rejects(run(shell, at('127.0.0.1:1').slice(1)))
      }
    })

    await t.test('ports and directories match those of the nodes', async () => {
      assert.deepEqual(instruction('EXPOSE').split(' ').map(Number).map(node.at).length, 3)
      for (const { ports, volumes } of ['n1', 'n2', 'n3'].map((name) => services[name]!)) {
        assert.match(ports[0]!, /^127\.0\.0\.1:\d+:4000$/)
        assert.equal(volumes[0]!.split(':')[1], instruction('VOLUME'))
      }
      const targets = [...configs.prometheus.content.matchAll(/'(n\d):(\d+)'/g)]
      assert.equal(targets.length, 3)
      for (const [, name, port] of targets) {
        const page = await fetch(`http://${nodes.find((one) => one.name === name)!.at(Number(port))}/metrics`)
        assert.match(await page.text(), /^concord_build_info/m)
      }
    })

    await t.test('the cron line creates a backup', async () => {
      const etc = join(node.cwd, 'etc')
      await writeFile(join(etc, 'backup.token'), token)
      const cron = read('concord.cron')
        .replaceAll('/etc/concord', etc)
        .replaceAll('/var/lib/concord', join(node.cwd, 'lib'))
      const [, command = ''] = /^(?:[\d*]+ ){5}concord (.*)$/m.exec(cron) ?? []
      assert.doesNotMatch(command, /%/, 'cron takes it for a newline')
      const variables = [...cron.matchAll(/^(CONCORD_\w+)=(.*)$/gm)].map(([, name, value]) => [name!, value!])
      const path = `${await commandIn(node.cwd)}:/usr/bin:/bin`
      const env = cleanEnvironment({ ...Object.fromEntries(variables), PATH: path })
      // What it prints is mailed every day.
      assert.deepEqual(await run('/bin/sh', ['-c', command], { env, cwd: '/' }), { stdout: '', stderr: '' })
      assert.equal(readdirSync(join(node.cwd, 'lib/data/backups')).length, 1)
    })

    await t.test('SIGTERM stops a node within its grace period', async () => {
      const [, seconds] = /^(\d+)s$/.exec(services['n1']!.stop_grace_period!) ?? []
      const from = performance.now()
      node.running.child.kill('SIGTERM')
      assert.equal((await node.running.ended).code, 0)
      assert.ok(performance.now() - from < Number(seconds) * 1000)
    })
  })

  test('kubernetes.yaml', async (t) => {
    const [node] = (await startAll(t, kubernetesNodes())) as [Started, ...Started[]]
    const { spec } = statefulSet()
    const [{ ports, volumeMounts, ...container }] = spec.template.spec.containers
    assert.equal(volumeMounts[0]!.mountPath, instruction('VOLUME'))
    for (const probe of ['startupProbe', 'livenessProbe', 'readinessProbe'] as const) {
      const { path, port } = container[probe].httpGet
      const { containerPort } = ports.find(({ name }) => name === port)!
      await until(
        'the node is ready',
        async () => (await fetch(`http://${node.at(containerPort)}${path}`)).ok,
      )
    }
    const peers = documents<{ kind: string; metadata: { name: string } }>('kubernetes.yaml').find(
      ({ kind, metadata }) => kind === 'Service' && metadata.name === spec.serviceName,
    )
    assert.ok(peers)
  })

  test('concord.service: systemd is notified when a node runs, with or without the others, and the log warns of later problems', async (t) => {
    const dir = await temporary(t)
    const path = join(dir, 'bin')
    await mkdir(path)
    const told = join(dir, 'told')
    await writeFile(join(path, 'systemd-notify'), `#!/bin/sh\necho "$NOTIFY_SOCKET $*" >> '${told}'\n`)
    await chmod(join(path, 'systemd-notify'), 0o755)
    assert.deepEqual([settings('Type'), settings('NotifyAccess')], [['notify'], ['all']])
    const forGood = ['CONFIG_INVALID', 'CORRUPTED'] as const
    const codes = forGood.map((code) => nodeExitCodeOf(new ConcordError(code, '')))
    assert.deepEqual(settings('RestartPreventExitStatus'), [codes.join(' ')])

    const described = systemdNodes()
    const start = await machines(t, dir, described)
    const extra = {
      NOTIFY_SOCKET: '/run/systemd/notify',
      PATH: `${path}:${process.env['PATH']}`,
      NODE_OPTIONS: '--max-old-space-size=100000000',
    }
    const data = join(dir, 'n1/lib/data')
    await mkdir(data, { recursive: true })
    await chmod(data, 0o2775)
    const node = await start('n1', extra)
    const said = (): Promise<string> => readFile(told, 'utf8').catch(() => '')
    await until('systemd is notified', async () => (await said()).endsWith('\n'))
    assert.equal(await said(), '/run/systemd/notify --ready --status=Node n1 runs\n')
    assertNoWarnings(node)
    await until('the node logs what it waits for', () => /waits for .*n2.*n3/.test(node.running.stderr()))
    const warnings = node.running.stderr()
    assert.match(warnings, /data has mode 775, all users of group \d+ may write to it; expected 700/)
    assert.match(warnings, /memory: .* its heap alone may grow to 1\d{8} MiB/)
  })
})
