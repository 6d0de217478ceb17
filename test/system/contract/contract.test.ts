// The contract of the store, on every surface of surfaces.ts. limits.slow.test.ts has the largest limits.

import { contractTests } from './all.ts'
import { argumentTests } from './arguments.ts'
import { historyTests } from './history.ts'
import { lockTests } from './locks.ts'
import { methodTests } from './methods.ts'
import { mirrorTests } from './mirrors.ts'
import { scheduleTests } from './schedules.ts'
import { ON_THREAD, onEverySurface } from './surfaces.ts'

onEverySurface({}, contractTests)

// The rest is the same as by socket: only the connection and the handle differ.
onEverySurface(
  {},
  (subject) => {
    methodTests(subject)
    mirrorTests(subject)
    lockTests(subject)
    scheduleTests(subject)
    argumentTests(subject)
    historyTests(subject)
  },
  [ON_THREAD],
)
