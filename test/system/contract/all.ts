/** All tests of the contract that a surface can run. */
import { argumentTests } from './arguments.ts'
import { cacheTests } from './caches.ts'
import { counterTests } from './counters.ts'
import { errorTests } from './errors.ts'
import { guardTests } from './guards.ts'
import { historyTests } from './history.ts'
import { lockTests } from './locks.ts'
import { messageTests } from './messages.ts'
import { methodTests } from './methods.ts'
import { mirrorTests } from './mirrors.ts'
import { optionTests } from './options.ts'
import { rateLimitTests } from './rate-limits.ts'
import { refusalTests } from './refusals.ts'
import { selectionTests } from './selections.ts'
import { snapshotTests } from './snapshots.ts'
import { transactionTests } from './transactions.ts'
import { valueTests } from './values.ts'
import type { Subject, Surface } from './surfaces.ts'

export function contractTests(subject: Subject, surface: Surface): void {
  if (surface.api === 'full') methodTests(subject)
  if (surface.api === 'full') mirrorTests(subject)
  if (surface.api === 'full') messageTests(subject)
  if (surface.api === 'full') lockTests(subject)
  if (surface.api === 'full') rateLimitTests(subject)
  if (surface.api === 'full') argumentTests(subject)
  if (surface.api === 'full') cacheTests(subject)
  // Encrypted keys refuse increments, which refusals.ts tests.
  if (surface.api === 'full' && !subject.isEncrypted) transactionTests(subject)
  if (surface.api === 'full' && !subject.isEncrypted) snapshotTests(subject)
  if (surface.api === 'full' && !subject.isEncrypted) counterTests(subject)
  valueTests(subject, surface)
  optionTests(subject, surface)
  guardTests(subject, surface)
  selectionTests(subject)
  historyTests(subject)
  errorTests(subject, surface)
  if (subject.isEncrypted) refusalTests(subject, surface)
}
