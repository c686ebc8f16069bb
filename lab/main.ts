/** `npm run lab -- COMMAND`. lab/README.md describes the commands. */
const COMMANDS = new Map<string | undefined, () => Promise<unknown>>([
  ['nemesis', () => import('./nemesis.ts')],
  ['sweep', () => import('./sweep.ts')],
  ['cold-start', () => import('./boot/cold-start.ts')],
  ['pictures', () => import('./pictures.ts')],
])

const [name] = process.argv.splice(2, 1)
const command = COMMANDS.get(name)
if (command === undefined) {
  console.error(`usage: npm run lab -- ${[...COMMANDS.keys()].join('|')} [FLAG…]`)
  process.exitCode = name === '--help' ? 0 : 2
} else await command()
