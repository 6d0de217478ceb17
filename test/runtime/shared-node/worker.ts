// A process that shares the node of the config in its argument. It reports by IPC, and closes its store when it gets a message.

import { type Config, open } from 'concord-kv'

const db = await open({ ...(JSON.parse(process.argv[2]!) as Config), shared: true })
process.send!('open')
db.on('owner', () => process.send!('owner'))
process.on('message', () => void db.close().then(() => process.send!('closed')))
