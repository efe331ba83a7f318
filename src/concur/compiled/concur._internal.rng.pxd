# No C types: draws are multiplied by numbers of any size.
