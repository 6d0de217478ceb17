/** Bugs in publishing and subscribing, `U`. */
import type { Mutant } from './mutant.ts'

const mutant = (id: string, name: string, file: string, find: string, put: string): Mutant => ({
  id,
  name,
  needs: 'node',
  directed: 'messages',
  edits: [{ file: `plugins/event-stream/messages/${file}`, find, put }],
})

export const messageMutants: readonly Mutant[] = [
  mutant('U01', 'applies a repeated message again', 'slice.ts', 'id.number <= last', 'false'),
  mutant(
    'U02',
    'applies a message before the one that it follows',
    'slice.ts',
    'id.previous > last',
    'false',
  ),
  mutant(
    'U03',
    'gives a subscriber the messages again for which its stream has gone back',
    'feed.ts',
    'subscriber.position < at && ',
    '',
  ),
  mutant('U04', 'skips messages that are gone without a notice', 'feed.ts', 'isMissed === true', 'false'),
]
