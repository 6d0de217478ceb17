// The workers of node:cluster find each other by multicast, on loopback.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { randomInt } from 'node:crypto'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { whyNoMulticast } from '../../support/multicast.ts'
import { temporary } from '../../support/node.ts'

/** A group for this run alone. The config cannot name an interface, so the workers run the discovery without a node. */
const multicast = {
  group: `239.255.${randomInt(256)}.${randomInt(1, 255)}`,
  port: randomInt(20_000, 24_000),
  interface: '127.0.0.1',
}
const MULTICAST = {
  skip: (await whyNoMulticast(multicast.group, multicast.port, multicast.interface)) ?? false,
}

const PROGRAM = `
  import cluster from 'node:cluster'
  import { once } from 'node:events'
  import { setTimeout as sleep } from 'node:timers/promises'
  import { multicastDiscovery } from ${JSON.stringify(import.meta.resolve('../../../runtime/discovery/multicast.ts'))}
  import { systemPorts } from ${JSON.stringify(import.meta.resolve('../../../runtime/system/system-ports.ts'))}
  if (cluster.isPrimary) {
    const workers = [cluster.fork(), cluster.fork(), cluster.fork()]
    const answers = workers.map((worker) => once(worker, 'message').then(([answer]) => answer))
    // A worker that cannot join the group says so, and the others would wait for it for ever.
    const outcomes = answers.map((answer) => answer.then((text) => (text === 'found' ? Promise.all(answers) : [text])))
    console.log(String(await Promise.race(outcomes)))
    for (const worker of workers) worker.process.kill('SIGKILL')
  } else {
    const name = 'n' + cluster.worker.id
    const options = { cluster: 'app', incarnation: name, address: name + ':4100', minIntervalMs: 40, maxIntervalMs: 100 }
    const report = (problem) => process.send(problem)
    const discovery = multicastDiscovery({ ...options, ...${JSON.stringify(multicast)}, report }, systemPorts)
    await discovery.start()
    while (discovery.candidates().length < 2) await sleep(20)
    process.send('found')
  }`

test('three workers of one primary find each other', MULTICAST, async (t) => {
  const cwd = await temporary(t)
  await writeFile(join(cwd, 'app.mjs'), PROGRAM)
  const { stdout } = await promisify(execFile)(process.execPath, ['app.mjs'], { cwd })
  assert.equal(stdout.trim(), 'found,found,found')
})
