/** Checks that the fleet simulation finds each planted bug. An argument selects bugs by a part of their name. */
import { findMutant } from '../mutants/find-mutant.ts'
import { fleetMutants } from '../mutants/fleet.ts'
import { VIOLATIONS } from './violations.ts'

for (const { name, effect } of fleetMutants.filter(({ name }) => name.includes(process.argv[2] ?? ''))) {
  findMutant(name, import.meta.dirname, [], VIOLATIONS[effect])
}
