import assert from 'node:assert/strict'
import { test } from 'node:test'
import { unmapped } from '../../../engine/helpers/address.ts'

test('only an IPv4 address within IPv6 loses its prefix', () => {
  const hosts = ['::ffff:10.0.0.1', '10.0.0.1', '::ffff:1:2:3', 'fd00::1']
  assert.deepEqual(hosts.map(unmapped), ['10.0.0.1', '10.0.0.1', '::ffff:1:2:3', 'fd00::1'])
})
