/** A process that writes until it is killed, and prints the acknowledged revisions. */
import { open } from '../../../runtime/index.ts'

const [dir = '', sync = ''] = process.argv.slice(2)
const db = await open({
  storage: { dir },
  log: { level: 'silent' },
  plugins: { 'audit-log': { sync: sync as 'answers', plainKeys: true } },
})
const write = async (): Promise<never> => {
  for (;;) {
    const { revision } = await db.put('key', 'value')
    process.stdout.write(`${revision}\n`)
  }
}
await Promise.all(Array.from({ length: 16 }, write))
