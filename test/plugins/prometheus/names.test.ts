/**
 * Dashboards and alerts rely on the names of the metrics. docs/metrics.md lists exactly the current ones, and this
 * file lists those of the Elixir library.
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

const { seed, ...documented } = families

for (const [set, list] of Object.entries(documented)) {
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
  const known = Object.values(documented).flatMap((list) => list.map(({ name }) => name))
  assert.deepEqual(new Set(rows.map(({ name }) => name)), new Set(known))
  assert.equal(rows.length, known.length)
  const all = [...known, ...seed.map(({ name }) => name)]
  assert.equal(new Set(all).size, all.length)
})

test('the metrics of the Elixir library keep their names, types and labels', () => {
  const exported = seed.map(({ name, type, labels = [] }) => `${type} ${name}{${labels.join(',')}}`)
  assert.deepEqual(exported, [
    'summary concord_api_put_duration_milliseconds{result,has_ttl}',
    'summary concord_api_get_duration_milliseconds{result,consistency}',
    'summary concord_api_delete_duration_milliseconds{result}',
    'summary concord_api_get_many_duration_milliseconds{result,consistency}',
    'summary concord_api_put_many_duration_milliseconds{result}',
    'summary concord_api_delete_many_duration_milliseconds{result}',
    'summary concord_api_touch_many_duration_milliseconds{result}',
    'summary concord_api_touch_duration_milliseconds{result}',
    'summary concord_api_ttl_duration_milliseconds{result,consistency}',
    'summary concord_api_get_with_ttl_duration_milliseconds{result,consistency}',
    'counter concord_api_put_count_total{result,has_ttl}',
    'counter concord_api_get_count_total{result,consistency}',
    'counter concord_api_delete_count_total{result}',
    'summary concord_operation_apply_duration_milliseconds{operation}',
    'counter concord_operation_apply_count_total{operation}',
    'gauge concord_snapshot_created_size{node}',
    'gauge concord_snapshot_installed_size{node}',
    'gauge concord_cluster_size{}',
    'gauge concord_cluster_memory{}',
    'gauge concord_cluster_member_count{}',
    'gauge concord_cluster_commit_index{}',
    'gauge concord_cluster_is_leader{}',
  ])
})
