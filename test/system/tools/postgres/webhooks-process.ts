/** The process that webhooks.test.ts kills. Its argument is a JSON config. */
import { type Config, open } from '../../../../runtime/index.ts'
import { exampleNamed } from '../../../support/examples.ts'

process.once('disconnect', () => process.exit(1))
const config = JSON.parse(process.argv[2]!) as Config
const db = await open({ ...config, use: [await exampleNamed('webhooks')] })
await db.put('orders/1', 1)
