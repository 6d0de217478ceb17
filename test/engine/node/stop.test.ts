/** How a node closes when its parts do not: a disk that hangs, or parts that fail while they are closed. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { resolveConfig } from '../../../runtime/config/index.ts'
import { createLog } from '../../../runtime/lifecycle/node-log.ts'
import type { NodeStorage } from '../../../runtime/lifecycle/node-storage.ts'
import { systemPorts } from '../../../runtime/system/system-ports.ts'
import { OpenNode } from '../../../runtime/lifecycle/embedded-node.ts'
import { MethodRunner } from '../../../engine/plugin-host/client-methods.ts'
import { PluginHost } from '../../../engine/plugin-host/host.ts'
import { createTelemetry } from '../../../core/telemetry.ts'
import { builtins } from '../../../plugins/index.ts'
import { heldNode } from '../../support/held/node.ts'
import { ReadBudget } from '../../../engine/node/read-budget.ts'
import { WriteHolds } from '../../../engine/calls/order/write-holds.ts'
import { CONTROL } from '../../../engine/calls/store/internal.ts'
import { ampleMemory } from '../../support/result-memory.ts'

const NO_ENDPOINT = {
  refusal: undefined,
  memoryFor: ampleMemory,
  accept: (): never => {
    throw new Error('no connections here')
  },
}

const SHUTDOWN_MS = 1000

/** An embedded node on a held Raft node, with a storage that closes as the test says. */
async function nodeThat(close: NodeStorage['close']) {
  const held = await heldNode()
  const { clock, log, raftNode } = held
  const config = await resolveConfig(
    { storage: 'memory', shutdownMs: SHUTDOWN_MS, log: { level: 'silent' } },
    { builtins },
  )
  const telemetry = createTelemetry('n1')
  const nodeLog = createLog({ node: 'n1', level: 'silent', format: 'json' })
  const notUsed = (): never => {
    throw new Error('not used')
  }
  const ports = {
    node: { id: 'n1', dataDir: undefined },
    clock,
    store: notUsed,
    applicationStore: {} as never,
    space: notUsed,
    stateFor: notUsed,
    authorize: notUsed,
    begin: notUsed,
    endpoint: NO_ENDPOINT,
    contactMs: () => 0,
    figures: notUsed,
    changes: notUsed,
    state: notUsed,
    indexes: notUsed,
    lockDirectory: notUsed,
    sliceSettings: () => undefined,
    confirmEveryMember: async () => true,
    proposeSlice: notUsed,
  }
  const host = new PluginHost({ plugins: [], ports, log: nodeLog.log, telemetry })
  await host.setup()
  const rules = {
    nowMs: () => clock.nowMs,
    timeoutMs: 5000,
    consistency: 'leader' as const,
    pluginOptions: new Map(),
  }
  const storage = { identity: { clusterId: 'c' }, log, close } as unknown as NodeStorage
  const methods = new MethodRunner([], {
    ...systemPorts,
    shutdownMs: SHUTDOWN_MS,
    isProduction: notUsed,
    logOf: notUsed,
  })
  const reads = new ReadBudget(clock, () => Infinity)
  const parts = { config, clock, host, methods, rules, nodeLog, telemetry, peers: undefined, reads }
  const node = new OpenNode({
    ...parts,
    writeHolds: new WriteHolds(),
    replicatedLog: raftNode,
    storage,
    id: 'n1/x',
  })
  return { ...held, node }
}

test('H79: a hanging disk delays the end of a node, but does not prevent it', async () => {
  const { clock, log, node } = await nodeThat(() => new Promise(() => {}))
  log.held = true
  const put = assert.rejects(node.put('a', 1, { timeoutMs: 600_000 }), {
    code: 'STOPPED',
    outcome: 'unknown',
  })
  let isClosed = false
  const closing = node.close().then(() => (isClosed = true))
  await clock.settle()
  await clock.advance(SHUTDOWN_MS - 1)
  assert.equal(isClosed, false, 'calls in progress have this much time')
  await clock.advance(SHUTDOWN_MS + 1)
  await put
  assert.equal(isClosed, false, 'close waits for a slow disk, and the directory is free afterwards')
  await clock.advance(30_000)
  await closing
  assert.deepEqual(await node.closed, { reason: 'closed' })
})

test('the directory closes even if other parts fail to', async () => {
  let closed = 0
  const { clock, node } = await nodeThat(async () => {
    closed++
    throw new Error('cannot close')
  })
  node[CONTROL].shutdown.attachSocket({
    path: 'socket',
    close: () => Promise.reject(new Error('cannot remove the socket')),
  })
  const closing = node.close()
  await clock.settle()
  await closing
  assert.equal(closed, 1)
  assert.deepEqual(await node.closed, { reason: 'closed' })
})
