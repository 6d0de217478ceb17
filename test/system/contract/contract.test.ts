// The contract of the store, on every surface of surfaces.ts. limits.slow.test.ts has the largest limits.

import { argumentTests } from './arguments.ts'
import { errorTests } from './errors.ts'
import { guardTests } from './guards.ts'
import { historyTests } from './history.ts'
import { lockTests } from './locks.ts'
import { methodTests } from './methods.ts'
import { mirrorTests } from './mirrors.ts'
import { optionTests } from './options.ts'
import { selectionTests } from './selections.ts'
import { ON_THREAD, onEverySurface } from './surfaces.ts'
import { valueTests } from './values.ts'

onEverySurface({}, (subject, surface) => {
  if (surface.api === 'full') methodTests(subject)
  if (surface.api === 'full') mirrorTests(subject)
  if (surface.api === 'full') lockTests(subject)
  if (surface.api === 'full') argumentTests(subject)
  valueTests(subject, surface)
  optionTests(subject, surface)
  guardTests(subject, surface)
  selectionTests(subject)
  historyTests(subject)
  errorTests(subject, surface)
})

// The rest is the same as by socket: only the connection and the handle differ.
onEverySurface(
  {},
  (subject) => {
    methodTests(subject)
    mirrorTests(subject)
    lockTests(subject)
    argumentTests(subject)
    historyTests(subject)
  },
  [ON_THREAD],
)
