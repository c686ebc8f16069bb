/** Runs a separate simulation with one planted bug. */
import { spawnSync } from 'node:child_process'

/** Runs `run.ts` in a folder, prints whether its output has the expected violation, and sets the exit code if not. */
export function findMutant(name: string, folder: string, args: readonly string[], violation: string): void {
  const { stdout, stderr } = spawnSync(process.execPath, ['--import=../mutants/hook.ts', 'run.ts', ...args], {
    cwd: folder,
    env: { ...process.env, MUSTER_MUTANT: name },
    encoding: 'utf8',
  })
  const isFound = stdout.includes(violation)
  console.log(`${isFound ? 'found' : 'NOT FOUND'}  ${name}\n  ${stdout.trim()}${stderr}`)
  if (!isFound) process.exitCode = 1
}
