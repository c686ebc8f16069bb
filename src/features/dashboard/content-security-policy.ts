/** The page loads nothing from elsewhere, and no other page may frame it. */
export const contentSecurityPolicy = (forms: 'none' | 'self'): string =>
  [
    "default-src 'none'",
    "style-src 'self'",
    "script-src 'self'",
    "connect-src 'self'",
    'img-src data:',
    "base-uri 'none'",
    `form-action '${forms}'`,
    "frame-ancestors 'none'",
  ].join('; ')
