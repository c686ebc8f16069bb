/** Checks that the volume simulation finds each planted bug. An argument selects bugs by a part of their name. */
import { spawnSync } from 'node:child_process'
import { volumeMutants } from '../mutants/volumes.ts'

for (const { name, rule, faults } of volumeMutants.filter(({ name }) =>
  name.includes(process.argv[2] ?? ''),
)) {
  const args = ['--import=../mutants/hook.ts', 'run.ts', '--seeds=300', `--faults=${faults}`]
  const env = { ...process.env, MUSTER_MUTANT: name }
  const { stdout, stderr } = spawnSync(process.execPath, args, {
    cwd: import.meta.dirname,
    env,
    encoding: 'utf8',
  })
  const isFound = stdout.includes(`rule ${rule}:`)
  console.log(`${isFound ? 'found' : 'NOT FOUND'}  ${name}\n  ${stdout.trim()}${stderr}`)
  if (!isFound) process.exitCode = 1
}
