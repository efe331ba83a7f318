# No C types: anybody may derive a property of their own.
