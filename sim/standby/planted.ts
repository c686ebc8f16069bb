/** Checks that the volume failover simulation finds each planted bug. An argument selects bugs by a part of their name. */
import { findMutant } from '../mutants/find-mutant.ts'
import { standbyMutants } from '../mutants/standby.ts'

for (const { name, oracle, faults } of standbyMutants.filter(({ name }) =>
  name.includes(process.argv[2] ?? ''),
)) {
  findMutant(name, import.meta.dirname, [`--faults=${faults}`], `${oracle}:`)
}
