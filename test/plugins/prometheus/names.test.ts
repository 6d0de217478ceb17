/**
 * docs/metrics.md lists exactly the families that the plugin exports, because dashboards and alerts rely on
 * that page.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { families } from '../../../plugins/prometheus/families.ts'

const page = readFileSync(new URL('../../../docs/metrics.md', import.meta.url), 'utf8')
const rows = [...page.matchAll(/^\| `([a-z_]+)` \| (\w+) \| (.*?)\| (.*) \|$/gm)].map(
  ([, name, type, labels, help]) => ({
    name,
    type,
    labels: [...labels!.matchAll(/`([a-z_]+)`/g)].map(([, label]) => label),
    help,
  }),
)

for (const [set, list] of Object.entries(families)) {
  test(`docs/metrics.md has name, type, labels and help of the set "${set}"`, () => {
    for (const { name, type, labels, help } of list) {
      const row = rows.find((one) => one.name === name)
      assert.deepEqual(
        row,
        { name, type, labels: labels ?? [], help },
        `expected the row\n| \`${name}\` | ${type} | ${(labels ?? []).map((one) => `\`${one}\``).join(', ')} | ${help} |`,
      )
    }
  })
}

test('docs/metrics.md lists nothing else, and no name twice', () => {
  const known = Object.values(families).flatMap((list) => list.map(({ name }) => name))
  assert.deepEqual(new Set(rows.map(({ name }) => name)), new Set(known))
  assert.equal(rows.length, known.length)
  assert.equal(new Set(known).size, known.length)
})
