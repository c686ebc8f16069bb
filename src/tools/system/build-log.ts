/** Parses the output of mmdebstrap, apt and install.sh to report progress and explain failures. */

export interface BuildProgress {
  onStep(text: string): void
  /** Reports progress within the current step. Each text replaces the previous text. */
  onProgress(text: string): void
}

const STEP_PATTERNS: readonly (readonly [RegExp, string])[] = [
  [/^I: running apt-get update/, 'reading Debian’s lists of packages'],
  [/^I: downloading packages/, 'installing a minimal Debian 13'],
  [/^step: packages$/, 'installing the kernel and the other packages'],
  [/^step: \d/, 'setting up the system'],
  [/^step: initrd$/, 'making the initrd'],
]

/** The number of log lines to keep, which is enough for apt's report of a dependency conflict. */
const RETAINED_LINES_MAX = 400
const DISPLAYED_LINES_MAX = 12

export class BuildLog {
  readonly #progress: BuildProgress
  readonly #lines: string[] = []
  #step = ''
  #packageCount = 0
  #doneCounts = { Get: 0, Unpacking: 0, 'Setting up': 0 }

  constructor(progress: BuildProgress) {
    this.#progress = progress
  }

  addLine(line: string): void {
    if (this.#lines.push(line.trimEnd()) > RETAINED_LINES_MAX) this.#lines.shift()

    const step = STEP_PATTERNS.find(([pattern]) => pattern.test(line))?.[1]
    if (step !== undefined && step !== this.#step) {
      this.#step = step
      this.#progress.onStep(step)
    }

    const newPackages = /^\d+ upgraded, (\d+) newly installed/.exec(line)?.[1]
    if (newPackages !== undefined) {
      this.#packageCount = Number(newPackages)
      this.#doneCounts = { Get: 0, Unpacking: 0, 'Setting up': 0 }
    }

    const downloadedPackage = /^Get:\d+ \S+ \S+ \S+ (\S+)/.exec(line)?.[1]
    if (downloadedPackage !== undefined) this.#countPackage('Get', 'downloading', downloadedPackage)

    const [, action, packageName = ''] = /^(Unpacking|Setting up) ([^\s:]+)/.exec(line) ?? []
    if (action === 'Unpacking' || action === 'Setting up') {
      this.#countPackage(action, action.toLowerCase(), packageName)
    }
  }

  #countPackage(kind: 'Get' | 'Unpacking' | 'Setting up', activity: string, name: string): void {
    const doneCount = ++this.#doneCounts[kind]
    if (doneCount <= this.#packageCount) {
      this.#progress.onProgress(`${activity} ${doneCount} of ${this.#packageCount}: ${name}`)
    }
  }

  describeFailure(): [message: string, hint: string] {
    const text = this.#lines.join('\n')
    const firstMatch = (pattern: RegExp): string | undefined => pattern.exec(text)?.[0]

    const unknownPackages = [...text.matchAll(/Depends: (\S+) but it is not installable/g)].map(
      ([, name]) => name,
    )
    if (unknownPackages.length > 0) {
      return [
        `Debian 13 has no package ${[...new Set(unknownPackages)].join(', ')} for this architecture`,
        'correct `packages:` in the cloud-config; you can look up package names at packages.debian.org',
      ]
    }

    if (/No space left on device|enough free space/.test(text)) {
      return ['the disk is full', 'free up space in /var/tmp, or set TMPDIR to another directory']
    }

    const permissionError = firstMatch(/^unshare: .*|^.*mounted with noexec or nodev.*/m)
    if (permissionError !== undefined) {
      return [
        `an OS image cannot be built on this computer: ${permissionError}`,
        'if you build in a container, the container must be privileged. Also check that TMPDIR (by default /var/tmp) is not mounted with noexec or nodev',
      ]
    }

    const signatureError = firstMatch(/^.*(NO_PUBKEY|Missing key|is not signed).*/m)
    if (signatureError !== undefined) {
      return [
        `the Debian repository’s signature cannot be verified: ${signatureError}`,
        'update debian-archive-keyring to a version that contains the signing keys for Debian 12 or 13',
      ]
    }

    const downloadError = firstMatch(/^[EW]: (Failed to fetch|The repository|Release file) .*/m)
    if (downloadError !== undefined) {
      return [
        `Debian’s packages cannot be downloaded: ${downloadError.slice(3).replace(/\/\/[^/\s]*@/g, '//')}`,
        'check this computer’s clock and internet connection. If necessary, set a proxy with `sudo http_proxy=URL …`, or a mirror in image.mirror',
      ]
    }

    // Everything after mmdebstrap's first error is cleanup output.
    const failureIndex = this.#lines.findIndex((line) => /^E: (setup|command|mmdebstrap) failed/.test(line))
    const output = this.#lines
      .slice(0, failureIndex === -1 ? undefined : failureIndex)
      .filter((line) => line !== '')
    return [
      `the build failed while ${this.#step || 'starting mmdebstrap'}:\n${output.slice(-DISPLAYED_LINES_MAX).join('\n')}`,
      'if the output mentions a package or file that you added, remove that package or file. Otherwise, run the command again',
    ]
  }
}
