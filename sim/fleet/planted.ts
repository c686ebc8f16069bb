/** Checks that the fleet simulation finds each planted bug. An argument selects bugs by a part of their name. */
import { spawnSync } from 'node:child_process'
import { fleetMutants } from '../mutants/fleet.ts'
import { VIOLATIONS } from './violations.ts'

for (const { name, effect } of fleetMutants.filter(({ name }) => name.includes(process.argv[2] ?? ''))) {
  const { stdout, stderr } = spawnSync(process.execPath, ['--import=../mutants/hook.ts', 'run.ts'], {
    cwd: import.meta.dirname,
    env: { ...process.env, MUSTER_MUTANT: name },
    encoding: 'utf8',
  })
  const isFound = stdout.includes(VIOLATIONS[effect])
  console.log(`${isFound ? 'found' : 'NOT FOUND'}  ${name}\n  ${stdout.trim()}${stderr}`)
  if (!isFound) process.exitCode = 1
}
