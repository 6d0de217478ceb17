// The four promises of every call, on each kind of store. ../tools/postgres/promises.test.ts has PostgreSQL.

import { type Config, connect, open } from '../../../runtime/index.ts'
import { openParty } from '../../runtime/shared-node/parties.ts'
import { freePorts } from '../../support/ports.ts'
import { TOKEN, promiseTests } from './promises.ts'

const dirOf = ({ storage }: Config): string => (storage as { readonly dir: string }).dir

/** A shared node needs a fixed port. */
async function forSharing(config: Config): Promise<Config> {
  const [port] = await freePorts(1)
  return { ...config, plugins: { ...config.plugins, http: { port } } }
}

promiseTests([
  { name: 'open()', open: (configIn) => open(configIn('node')) },
  { name: 'thread', open: (configIn) => open({ ...configIn('node'), thread: true }) },
  {
    name: 'the owner of a shared node',
    open: async (configIn) => openParty(await forSharing(configIn('node'))),
  },
  {
    name: 'a standby of a shared node',
    async open(configIn, keep) {
      const config = await forSharing(configIn('node'))
      await keep(openParty(config))
      return openParty(config)
    },
  },
  {
    name: 'connect() by socket',
    async open(configIn, keep) {
      await keep(open(configIn('node')))
      return connect(dirOf(configIn('node')))
    },
  },
  {
    name: 'a lazy connect() by HTTP',
    async open(configIn, keep) {
      const node = await keep(open(configIn('node')))
      return connect(node.plugin('http').url!, { lazy: true, token: TOKEN })
    },
  },
  {
    name: 'a follower',
    async open(configIn, keep) {
      const ports = await freePorts(3)
      const members = Object.fromEntries(ports.map((port, at) => [`n${at}`, `127.0.0.1:${port}`]))
      const cluster = { name: 'promises', members, secret: 'the-secret-of-this-test' }
      const ids = Object.keys(members)
      const nodes = await Promise.all(ids.map((id) => keep(open({ ...configIn(id), node: { id }, cluster }))))
      await Promise.all(nodes.map((node) => node.ready()))
      const statuses = await Promise.all(nodes.map((node) => node.status({ token: TOKEN })))
      return nodes[statuses.findIndex(({ role }) => role === 'follower')]!
    },
  },
])
