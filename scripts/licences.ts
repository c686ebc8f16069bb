/** Collects the name, version, licence and licence text of every bundled package into one file. */
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'

/** @param inputs files below `root` that went into the bundle */
export function npmDirectoriesOf(root: string, inputs: readonly string[]): string[] {
  const packages = new Set(
    inputs.flatMap((path) => /^(.*node_modules\/(?:@[^/]+\/)?[^/]+)\//.exec(path)?.[1] ?? []),
  )
  return [...packages].sort().map((path) => join(root, path))
}

export const licencesOf = (npmDirectories: readonly string[]): string =>
  npmDirectories.map(licenceOf).join(`\n${'-'.repeat(80)}\n\n`)

function licenceOf(directory: string): string {
  const { name, version, license } = JSON.parse(readFileSync(join(directory, 'package.json'), 'utf8'))
  if (typeof license !== 'string')
    throw new Error(`${name} declares no licence: check its terms before bundling it`)
  const words = readdirSync(directory)
    .filter((file) => /^(licen[cs]e|notice|copying)/i.test(file))
    .sort()
    .map((file) => readFileSync(join(directory, file), 'utf8').trim())
  return `${[`${name} ${version}, ${license}`, ...words].join('\n\n')}\n`
}

/** Returns Node's licence text from its npm package, or the licence's URL if npm has removed the file. */
export function nodeLicence(root: string, version: string): string {
  const file = join(root, `node_modules/node-linux-${process.arch}/LICENSE`)
  return existsSync(file)
    ? readFileSync(file, 'utf8')
    : `Node.js ${version}: MIT and others, see https://github.com/nodejs/node/blob/v${version}/LICENSE\n`
}
