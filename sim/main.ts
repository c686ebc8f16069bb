/** `npm run sim -- [COMMAND]`. Without a command, it runs the cluster simulation. */
const COMMANDS = new Map<string | undefined, () => Promise<unknown>>([
  ['explore', () => import('./explore.ts')],
  ['mutants', () => import('./mutants.ts')],
  ['disks', () => import('./disks/run.ts')],
  ['volumes', () => import('./volumes/run.ts')],
  ['volume-mutants', () => import('./volumes/planted.ts')],
  ['standby', () => import('./standby/run.ts')],
  ['standby-mutants', () => import('./standby/planted.ts')],
  ['fleet', () => import('./fleet/run.ts')],
  ['fleet-mutants', () => import('./fleet/planted.ts')],
  ['crowd', () => import('./crowd.ts')],
  ['versions', () => import('./versions.ts')],
])

const command = COMMANDS.get(process.argv[2])
if (command !== undefined) process.argv.splice(2, 1)
await (command?.() ?? import('./run.ts'))
