/** A process of fleet.ts. Its argument is a JSON config; it reports the URL of its HTTP API over IPC. */
import { type Config, open } from 'concord-kv'

process.once('disconnect', () => process.exit(1))
const node = await open(JSON.parse(process.argv[2]!) as Config)
process.once('SIGTERM', () => void node.close())
process.send!(node.plugin('http').url!)
const { error } = await node.closed
if (error !== undefined) throw error
process.exit(0)
