// The contract of the store on PostgreSQL: consecutive calls go to different processes.

import { variants } from '../../../support/repeats.ts'
import { argumentTests } from '../../contract/arguments.ts'
import { counterTests } from '../../contract/counters.ts'
import { errorTests } from '../../contract/errors.ts'
import { guardTests } from '../../contract/guards.ts'
import { lockTests } from '../../contract/locks.ts'
import { methodTests } from '../../contract/methods.ts'
import { mirrorTests } from '../../contract/mirrors.ts'
import { scheduleTests } from '../../contract/schedules.ts'
import { mutating } from '../../contract/mutating.ts'
import { optionTests } from '../../contract/options.ts'
import { selectionTests } from '../../contract/selections.ts'
import { snapshotTests } from '../../contract/snapshots.ts'
import { onEverySurface, type Subject, type Surface } from '../../contract/surfaces.ts'
import { transactionTests } from '../../contract/transactions.ts'
import { valueTests } from '../../contract/values.ts'
import { type Fleet, inTurn, routesToServer, startFleet } from './fleet.ts'

const routes = routesToServer()
/** For the tests of a call's arguments and options, which the processes interpret and the database does not. */
const routesForArguments = variants(routes.slice(0, 1), routes.slice(1))

for (const route of routes) {
  let fleet: Fleet
  const surface: Surface = {
    name: `three processes, ${route.name}`,
    api: 'full',
    async start(config, _dir, end) {
      const own = { ...config, storage: route.storage() }
      // The plugin that observes a node cannot be passed to another process.
      const others = { ...own, use: [], plugins: { ...own.plugins, observer: undefined } }
      fleet = await startFleet((id) => (id === 'p1' ? own : others), end)
      const stores = fleet.map(({ db }) => db)
      return { db: inTurn(stores), direct: inTurn(stores.toReversed()) }
    },
  }
  const declare = (subject: Subject): void => {
    const observed: Subject = {
      ...subject,
      get db() {
        return mutating(fleet[0].db)
      },
      get direct() {
        return mutating(fleet[1].db)
      },
    }
    methodTests(subject, { role: 'follower', members: 3 })
    mirrorTests(subject)
    lockTests(subject)
    scheduleTests(subject)
    transactionTests(subject)
    valueTests(subject, surface)
    if (routesForArguments.includes(route)) {
      argumentTests(observed)
      optionTests(observed, surface)
      guardTests(subject, surface)
      selectionTests(subject)
      snapshotTests(subject)
      counterTests(subject)
    }
    errorTests(subject, surface)
  }
  onEverySurface({}, declare, [surface])
}
