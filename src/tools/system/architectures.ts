/** Maps the supported CPU architectures from their Debian names to their Node.js and QEMU names. */
export const CPU_ARCHITECTURES = {
  amd64: { node: 'x64', qemu: 'x86_64' },
  arm64: { node: 'arm64', qemu: 'aarch64' },
} as const

export type DebianArchitecture = keyof typeof CPU_ARCHITECTURES

export const hostDebianArchitecture = (): DebianArchitecture => (process.arch === 'arm64' ? 'arm64' : 'amd64')
