/** Checks that the volume simulation finds each planted bug. An argument selects bugs by a part of their name. */
import { findMutant } from '../mutants/find-mutant.ts'
import { volumeMutants } from '../mutants/volumes.ts'

for (const { name, rule, faults } of volumeMutants.filter(({ name }) =>
  name.includes(process.argv[2] ?? ''),
)) {
  findMutant(name, import.meta.dirname, ['--seeds=300', `--faults=${faults}`], `rule ${rule}:`)
}
