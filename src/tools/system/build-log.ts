/** Parses the output of mmdebstrap, apt and install.sh to report progress and explain failures. */

export interface BuildProgress {
  onStep(text: string): void
  /** Reports progress within the current step. Each text replaces the previous text. */
  onProgress(text: string): void
}

const STEPS: readonly (readonly [RegExp, string])[] = [
  [/^I: running apt-get update/, 'reading Debian’s lists of packages'],
  [/^I: downloading packages/, 'installing a minimal Debian 13'],
  [/^step: packages$/, 'installing the kernel and the other packages'],
  [/^step: \d/, 'setting up the system'],
  [/^step: initrd$/, 'making the initrd'],
]

/** The number of log lines to keep, which is enough for apt's report of a dependency conflict. */
const LINES_KEPT = 400
const LINES_SHOWN = 12

export class BuildLog {
  readonly #progress: BuildProgress
  readonly #lines: string[] = []
  #step = ''
  #packages = 0
  #done = { Get: 0, Unpacking: 0, 'Setting up': 0 }

  constructor(progress: BuildProgress) {
    this.#progress = progress
  }

  read(line: string): void {
    if (this.#lines.push(line.trimEnd()) > LINES_KEPT) this.#lines.shift()
    const step = STEPS.find(([sign]) => sign.test(line))?.[1]
    if (step !== undefined && step !== this.#step) {
      this.#step = step
      this.#progress.onStep(step)
    }
    const count = /^\d+ upgraded, (\d+) newly installed/.exec(line)?.[1]
    if (count !== undefined) {
      this.#packages = Number(count)
      this.#done = { Get: 0, Unpacking: 0, 'Setting up': 0 }
    }
    const name = /^Get:\d+ \S+ \S+ \S+ (\S+)/.exec(line)?.[1]
    if (name !== undefined) this.#count('Get', 'downloading', name)
    const [, action, other = ''] = /^(Unpacking|Setting up) ([^\s:]+)/.exec(line) ?? []
    if (action === 'Unpacking' || action === 'Setting up') this.#count(action, action.toLowerCase(), other)
  }

  #count(kind: 'Get' | 'Unpacking' | 'Setting up', doing: string, name: string): void {
    const done = ++this.#done[kind]
    if (done <= this.#packages) this.#progress.onProgress(`${doing} ${done} of ${this.#packages}: ${name}`)
  }

  failure(): [message: string, hint: string] {
    const text = this.#lines.join('\n')
    const first = (sign: RegExp): string | undefined => sign.exec(text)?.[0]
    const unknown = [...text.matchAll(/Depends: (\S+) but it is not installable/g)].map(([, name]) => name)
    if (unknown.length > 0) {
      return [
        `Debian 13 has no package ${[...new Set(unknown)].join(', ')} for this architecture`,
        'correct `packages:` in the cloud-config; you can look up package names at packages.debian.org',
      ]
    }
    if (/No space left on device|enough free space/.test(text)) {
      return ['the disk is full', 'free up space in /var/tmp, or set TMPDIR to another directory']
    }
    const denied = first(/^unshare: .*|^.*mounted with noexec or nodev.*/m)
    if (denied !== undefined) {
      return [
        `an OS image cannot be built on this computer: ${denied}`,
        'if you build in a container, the container must be privileged. Also check that TMPDIR (by default /var/tmp) is not mounted with noexec or nodev',
      ]
    }
    const unsigned = first(/^.*(NO_PUBKEY|Missing key|is not signed).*/m)
    if (unsigned !== undefined) {
      return [
        `the Debian repository’s signature cannot be verified: ${unsigned}`,
        'update debian-archive-keyring to a version that contains the signing keys for Debian 12 or 13',
      ]
    }
    const unreached = first(/^[EW]: (Failed to fetch|The repository|Release file) .*/m)
    if (unreached !== undefined) {
      return [
        `Debian’s packages cannot be downloaded: ${unreached.slice(3).replace(/\/\/[^/\s]*@/g, '//')}`,
        'check this computer’s clock and internet connection. If necessary, set a proxy with `sudo http_proxy=URL …`, or a mirror in image.mirror',
      ]
    }
    // Everything after mmdebstrap's first error is cleanup output.
    const end = this.#lines.findIndex((line) => /^E: (setup|command|mmdebstrap) failed/.test(line))
    const output = this.#lines.slice(0, end === -1 ? undefined : end).filter((line) => line !== '')
    return [
      `the build failed while ${this.#step || 'starting mmdebstrap'}:\n${output.slice(-LINES_SHOWN).join('\n')}`,
      'if the output mentions a package or file that you added, remove that package or file. Otherwise, run the command again',
    ]
  }
}
