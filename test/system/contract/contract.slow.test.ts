// The contract of the store, on the surfaces that contract.test.ts omits. limits.slow.test.ts has the largest limits.

import { contractTests } from './all.ts'
import { argumentTests } from './arguments.ts'
import { historyTests } from './history.ts'
import { lockTests } from './locks.ts'
import { methodTests } from './methods.ts'
import { mirrorTests } from './mirrors.ts'
import { scheduleTests } from './schedules.ts'
import { snapshotTests } from './snapshots.ts'
import { MAIN_SURFACES, ON_THREAD, SURFACES, onEverySurface } from './surfaces.ts'
import { transactionTests } from './transactions.ts'

onEverySurface(
  {},
  contractTests,
  SURFACES.filter((surface) => !MAIN_SURFACES.includes(surface)),
)

// The rest is the same as by socket: only the connection and the handle differ.
onEverySurface(
  {},
  (subject) => {
    methodTests(subject)
    mirrorTests(subject)
    lockTests(subject)
    scheduleTests(subject)
    argumentTests(subject)
    transactionTests(subject)
    snapshotTests(subject)
    historyTests(subject)
  },
  [ON_THREAD],
)
