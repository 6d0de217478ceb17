// The files for Prometheus, checked with promtool: configs, rules, and the tests of the rules.

import assert from 'node:assert/strict'
import { readFileSync, globSync } from 'node:fs'
import { cp, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { temporary } from '../../support/node.ts'
import { promtool } from './prometheus.ts'

const dir = fileURLToPath(new URL('../../../docs/deploy/prometheus', import.meta.url))
const tests = globSync('tests/*.yml', { cwd: dir })

test('promtool reports no problem in the config and the rules', async (t) => {
  await promtool(['check', 'config', 'prometheus.yml'], dir)
  await promtool(['check', 'rules', ...globSync('*{alerts,recording,names}.yml', { cwd: dir })], dir)
  // Debian's build has no discovery of pods, so the rest of that config is checked with static targets.
  const copy = await temporary(t)
  await cp(dir, copy, { recursive: true })
  const file = join(copy, 'kubernetes.yml')
  const text = await readFile(file, 'utf8')
  const others = text.replace('kubernetes_sd_configs: [{ role: pod }]', 'static_configs: []')
  assert.notEqual(others, text)
  await writeFile(file, others)
  await promtool(['check', 'config', file])
})

test('the tests of the rules pass', async () => {
  assert.ok(tests.length > 3)
  await promtool(['test', 'rules', ...tests], dir)
})

/** Alerts for a single event in a counter. */
const isOnCounter = (alert: string): boolean => /increase\(.*> 0$/m.test(alert)

describe('every alert', () => {
  const alerts = readFileSync(join(dir, 'alerts.yml'), 'utf8').split('- alert: ').slice(1)
  const cases = tests.flatMap((file) => readFileSync(join(dir, file), 'utf8').split('\n  - name: ').slice(1))

  for (const alert of alerts) {
    const [name = ''] = alert.split('\n')
    test(`${name} has a case in which it fires${isOnCounter(alert) ? ', after a single event' : ''}`, () => {
      const firing = cases.filter((text) =>
        new RegExp(`alertname: ${name}\\n +eval_time: \\w+\\n +exp_alerts:\\n`).test(text),
      )
      assert.ok(firing.length > 0)
      if (isOnCounter(alert)) assert.match(firing.join(), /_total\{.*\n +values: '0x9 1x\d+'/)
    })
  }
})
