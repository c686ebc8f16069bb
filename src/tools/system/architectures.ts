/** The processors that muster makes systems for, by Debian's names and by those of others. */
export const PROCESSORS = {
  amd64: { node: 'x64', qemu: 'x86_64' },
  arm64: { node: 'arm64', qemu: 'aarch64' },
} as const

export type DebianArchitecture = keyof typeof PROCESSORS

export const ownDebianArchitecture = (): DebianArchitecture => (process.arch === 'arm64' ? 'arm64' : 'amd64')
