/** Flags for a headless Chromium that does not contact the internet. */
export const CHROMIUM_FLAGS = [
  '--headless',
  '--disable-gpu',
  '--disable-quic',
  '--no-first-run',
  '--disable-background-networking',
  '--disable-component-update',
  '--disable-sync',
  // Chromium requires this flag as root. It is safe, because only the tests' own pages are loaded.
  ...(process.getuid?.() === 0 ? ['--no-sandbox'] : []),
]
