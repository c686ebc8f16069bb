/**
 * Builds the root file system of config/debian/Dockerfile without a container engine, by running the Dockerfile's
 * instructions as mmdebstrap hooks.
 */
import { readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { execa } from 'execa'

const DOCKERFILE = join(import.meta.dirname, '../../config/debian/Dockerfile')
const SUITE = 'trixie'
/** The Dockerfile's base image also excludes these paths. */
const LEFT_OUT = ['/usr/share/doc/*', '/usr/share/info/*', '/usr/share/man/*', '/usr/share/locale/*']

/** @param deb muster's package from `npm run build` @param to the tar archive to create */
export async function makeDebianRoot(deb: string, to: string): Promise<void> {
  const steps = stepsOf(readFileSync(DOCKERFILE, 'utf8'), dirname(deb))
  const options = [
    '--variant=minbase',
    ...LEFT_OUT.map((path) => `--dpkgopt=path-exclude=${path}`),
    ...steps.map((step) => `--customize-hook=${step}`),
  ]
  await execa('mmdebstrap', [...options, SUITE, to], { env: { VIRTUAL: 'yes' } })
}

/** Converts Dockerfile instructions to mmdebstrap hooks, which receive the root directory as `$1`. */
function stepsOf(dockerfile: string, context: string): readonly string[] {
  const lines = dockerfile.replace(/^#.*\n/gm, '').replace(/\\\n/g, '')
  return lines.split('\n').flatMap((line) => {
    const [, instruction = '', rest = ''] = /^([A-Z]+) (.*)$/.exec(line) ?? []
    switch (instruction) {
      case '':
      case 'ARG':
      case 'FROM':
        return []
      case 'COPY': {
        const [, from, into] = /^(\S+) (\/\S+)$/.exec(rest) ?? []
        return [`cp ${quoted(context)}/${from} "$1"${into}`]
      }
      case 'RUN':
        return [`chroot "$1" sh -c ${quoted(rest)}`]
      default:
        throw new Error(`nobody has yet said here what ${instruction} does`)
    }
  })
}

const quoted = (text: string): string => `'${text.replaceAll("'", `'\\''`)}'`
